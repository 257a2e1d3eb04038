package import Protocol

/// The rules of one direction: which topics are forwarded, under which names and at which QoS.
package struct TopicMap: Sendable {
    private struct Entry: Sendable {
        let source: RuleFilter
        /// The filter at the destination; nil if topics are not renamed.
        let destination: RuleFilter?
        let exceptions: [RuleFilter]
        let qos: QoS
    }

    /// The distinct filters to subscribe to at the source, in rule order, each with its highest QoS.
    package let filters: [(filter: String, qos: QoS)]
    private let entries: [Entry]
    private let highestQoS: QoS

    /// The rules must be valid.
    package init(_ rules: [BridgeRule], maximumQoS: QoS = .exactlyOnce) {
        var entries: [Entry] = []
        var filters: [(filter: String, qos: QoS)] = []
        // Keyed by bytes, because strings compare equal after Unicode normalization and topics do not.
        var positions: [[UInt8]: Int] = [:]
        for rule in rules {
            let source: RuleFilter = RuleFilter(rule.topics)
            let destination: RuleFilter = RuleFilter(rule.destination ?? rule.topics)
            let qos: QoS = min(rule.qos, maximumQoS)
            entries.append(
                Entry(
                    source: source,
                    destination: destination == source ? nil : destination,
                    exceptions: rule.except.map { RuleFilter($0) },
                    qos: qos
                )
            )
            if let position: Int = positions[source.bytes] {
                filters[position].qos = max(filters[position].qos, qos)
            } else {
                positions[source.bytes] = filters.count
                filters.append((rule.topics, qos))
            }
        }
        self.entries = entries
        self.filters = filters
        self.highestQoS = entries.map(\.qos).max() ?? .atMostOnce
    }

    var sources: [RuleFilter] { self.entries.map(\.source) }
    var destinations: [RuleFilter] { self.entries.map { $0.destination ?? $0.source } }

    /// The destination topic; nil if the topic is not forwarded.
    func map(_ topic: [UInt8]) -> [UInt8]? {
        var result: [UInt8] = []
        // `Array.span` needs macOS 26. The pointer does not leave the closure.
        let qos: QoS? = topic.withUnsafeBytes { self.map($0.bytes, into: &result) }
        return qos == nil || result.isEmpty ? nil : result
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
                guard self.entries[index].source.matches(topic),
                    !self.entries[index].exceptions.contains(where: { $0.matches(topic) })
                else { continue }
                if best == nil {
                    if let destination: RuleFilter = self.entries[index].destination {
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
