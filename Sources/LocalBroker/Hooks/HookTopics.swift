import Protocol

/// The topics that a hook is asked about. Each message is compared with them, so that takes no string and no allocation.
struct HookTopics: Sendable {
    /// All filters, one behind the other, and where each ends.
    private let filters: [UInt8]
    private let ends: [Int]
    /// Whether every topic matches that does not begin with `$`.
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
