/// Renames the Response Topic of a request, so that the rules of the opposite direction bring the response back.
struct ResponseTopics: Sendable {
    private let rules: [(here: RuleFilter, there: RuleFilter)]

    /// - Parameter returning: the rules of the direction in which responses travel.
    init(returning: TopicMap) {
        let rules: [(here: RuleFilter, there: RuleFilter)] = zip(returning.destinations, returning.sources).map {
            ($0, $1)
        }
        self.rules = rules.contains { $0.here != $0.there } ? rules : []
    }

    var isEmpty: Bool { self.rules.isEmpty }

    /// Returns the renamed Response Topic, or nil if the topic stays as it is.
    func map(_ topic: [UInt8]) -> [UInt8]? {
        // `RuleFilter` takes buffers, and keeps no pointer.
        topic.withUnsafeBytes { (topic: UnsafeRawBufferPointer) -> [UInt8]? in
            guard let (here, there) = self.rules.first(where: { $0.here.matches(topic) }) else { return nil }
            // Keep a topic that already has the responder's form. With a rule such as `site7/#` as `#`, renaming it
            // would add the prefix a second time.
            if there.matches(topic), there.prefixLength > here.prefixLength { return nil }
            var result: [UInt8] = []
            there.expand(topic, matching: here, into: &result)
            return (1...Int(UInt16.max)).contains(result.count) ? result : nil
        }
    }
}
