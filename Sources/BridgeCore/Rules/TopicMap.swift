package import Protocol

/// The rules of one direction: which topics are forwarded, under which names and at which QoS.
package struct TopicMap: Sendable {
    private struct Entry: Sendable {
        let source: TopicPattern
        /// Nil if topics are unchanged.
        let destination: TopicPattern?
        var qos: QoS
    }

    /// The distinct filters to subscribe to at the source, in rule order, each with its highest QoS.
    package let filters: [(filter: String, qos: QoS)]
    private let entries: [Entry]
    private let highestQoS: QoS

    /// The rules must be valid.
    package init(_ rules: [BridgeRule], maximumQoS: QoS = .exactlyOnce) {
        var entries: [Entry] = []
        // Keyed by bytes, because strings compare equal after Unicode normalization and topics do not.
        var positions: [[UInt8]: Int] = [:]
        for rule in rules {
            let source: TopicPattern = TopicPattern(rule.topics)
            let destination: TopicPattern = TopicPattern(rule.destination ?? rule.topics)
            let qos: QoS = min(rule.qos, maximumQoS)
            if let position: Int = positions[source.bytes] {
                entries[position].qos = max(entries[position].qos, qos)
            } else {
                positions[source.bytes] = entries.count
                entries.append(Entry(source: source, destination: destination == source ? nil : destination, qos: qos))
            }
        }
        self.entries = entries
        self.filters = entries.map { (String(decoding: $0.source.bytes, as: UTF8.self), $0.qos) }
        self.highestQoS = entries.map(\.qos).max() ?? .atMostOnce
    }

    /// Replaces the contents of `result` with the destination topic of the first matching rule.
    ///
    /// That topic may be empty or too long, which the caller must check. Nothing is allocated once `result` has grown.
    /// - Returns: The highest QoS of the matching rules, or nil if none matches.
    package func map(_ topic: RawSpan, into result: inout [UInt8]) -> QoS? {
        result.removeAll(keepingCapacity: true)
        // `TopicFilter.matches` and `Array.append` take buffers, not spans. No pointer leaves its closure.
        return topic.withUnsafeBytes { (topic: UnsafeRawBufferPointer) -> QoS? in
            var best: QoS?
            for index in self.entries.indices {
                if let best, self.entries[index].qos.rawValue <= best.rawValue { continue }
                let matches: Bool = self.entries[index].source.bytes.withUnsafeBytes {
                    TopicFilter.matches(filter: $0, topic: topic)
                }
                guard matches else { continue }
                if best == nil {
                    if let destination: TopicPattern = self.entries[index].destination {
                        destination.expand(topic, matching: self.entries[index].source, into: &result)
                    } else {
                        result.append(contentsOf: topic)
                    }
                }
                best = self.entries[index].qos
                if best == self.highestQoS { break }
            }
            return best
        }
    }
}
