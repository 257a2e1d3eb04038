/// Matches topics against pressured filters. They are indexed, because thousands of abandoned sessions can be full.
struct PressureIndex: Sendable {
    private let slow: FilterList
    private let full: FilterList
    private let fullOfflineMember: FilterList

    init(_ filters: some Collection<PressuredFilter>) {
        func list(_ condition: PressuredFilter.Condition) -> FilterList {
            FilterList(filters.lazy.filter { $0.condition == condition }.map(\.filter))
        }
        self.slow = list(.slow)
        self.full = list(.full)
        self.fullOfflineMember = list(.fullOfflineMember)
    }

    /// - Parameter topic: read in place, without a copy.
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
