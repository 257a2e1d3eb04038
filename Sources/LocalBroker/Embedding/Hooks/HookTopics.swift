import Protocol

/// The topic filters that a hook intercepts. Every message is matched against them, so matching does not allocate.
struct HookTopics: Sendable {
    /// The concatenated filters, and the end offset of each.
    private let filters: [UInt8]
    private let ends: [Int]
    /// Whether the filters include `#`, which matches every topic that does not begin with `$`.
    private let hasAll: Bool

    init(_ topics: [String]) {
        var filters: [UInt8] = []
        var ends: [Int] = []
        for topic in topics {
            precondition(
                TopicFilter.isValid(topic) && !topic.utf8.starts(with: "$share/".utf8),
                "invalid hook topic filter '\(topic)'"
            )
            filters.append(contentsOf: topic.utf8)
            ends.append(filters.count)
        }
        self.filters = filters
        self.ends = ends
        self.hasAll = topics.contains("#")
    }

    func contains(_ topic: UnsafeRawBufferPointer) -> Bool {
        if self.hasAll, topic.first != UInt8(ascii: "$") { return true }
        return self.filters.withUnsafeBytes { filters in
            var start = 0
            for end in self.ends {
                let filter = UnsafeRawBufferPointer(rebasing: filters[start..<end])
                if TopicFilter.matches(filter: filter, topic: topic) { return true }
                start = end
            }
            return false
        }
    }
}
