/// Matches topics against pressured filters. They are indexed, because thousands of abandoned sessions can be full, and
/// one session can have thousands of filters.
struct PressureIndex: Sendable {
    /// The filters with one condition. Hashing a filter is much faster than sorting it into a `FilterList`.
    private struct Filters {
        /// A lookup in `exact` copies the topic, which is not worthwhile for a list that is quickly sorted.
        private static let sortedMax: Int = 64

        /// The filters without wildcards, if the list is long.
        private var exact: Set<FilterKey> = []
        private var others: FilterList = FilterList()

        init(_ filters: [PressuredFilter], with condition: PressuredFilter.Condition) {
            let count = filters.count { $0.condition == condition }
            let isLong = count > Self.sortedMax
            if isLong { self.exact.reserveCapacity(count) }
            for entry in filters where entry.condition == condition {
                if isLong, !entry.filter.contains(where: { $0 == UInt8(ascii: "+") || $0 == UInt8(ascii: "#") }) {
                    self.exact.insert(FilterKey(entry.filter))
                } else {
                    self.others.append(entry.filter)
                }
            }
            self.others.buildIndex()
        }

        func match(_ topic: UnsafeRawBufferPointer) -> Bool {
            self.others.match(topic) || !self.exact.isEmpty && self.exact.contains(FilterKey([UInt8](topic)))
        }
    }

    private let slow: Filters
    private let full: Filters
    private let fullOfflineMember: Filters
    /// The filters of the busy share groups, with their `$share` prefixes.
    let busyGroups: Set<[UInt8]>

    init(_ filters: [PressuredFilter]) {
        self.slow = Filters(filters, with: .slow)
        self.full = Filters(filters, with: .full)
        self.fullOfflineMember = Filters(filters, with: .fullOfflineMember)
        self.busyGroups = Set(filters.lazy.filter { $0.condition == .busyGroup }.map(\.filter))
    }

    /// - Parameter topic: read in place; the pointer does not outlive the call.
    func has(_ condition: PressuredFilter.Condition, topic: UnsafeRawBufferPointer) -> Bool {
        switch condition {
        case .slow: self.slow.match(topic)
        case .full: self.full.match(topic)
        case .fullOfflineMember: self.fullOfflineMember.match(topic)
        // Busy groups are found by name, not by topic.
        case .busyGroup: false
        }
    }
}
