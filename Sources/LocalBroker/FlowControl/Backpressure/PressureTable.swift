import Synchronization

/// The topic filters of the slow, full and busy subscribers on this node's shards and on its peers. Safe on any thread.
final class PressureTable: Sendable {
    enum Source: Hashable {
        case shard(Int)
        case shareGroups
        case peer(PeerSlot)
    }

    private struct Listing {
        let filters: [PressuredFilter]
        let index: PressureIndex
        /// The bits of its filters' conditions.
        let conditions: UInt8
    }

    private struct State {
        var current: [Source: Listing] = [:]
        /// Listings that have ended lately, with their age in seconds. A slow subscriber catches up and falls behind
        /// again and again, and indexing thousands of its filters each time would cost more than its messages.
        var recent: [Source: (listing: Listing, age: Int)] = [:]
    }

    private static let recentSeconds: Int = 5

    private let state: Mutex<State> = Mutex(State())
    /// Each source has its own index, so that a change does not rebuild the others.
    private let indexes: Mutex<[Source: PressureIndex]> = Mutex([:])
    /// One bit for each condition in the table, so that publishers normally take no lock.
    private let conditions: Atomic<UInt8> = Atomic(0)

    /// The filters of this node's own subscribers.
    var local: [PressuredFilter] {
        var lists: [[PressuredFilter]] = []
        for (source, listing) in self.state.withLock({ $0.current }) {
            switch source {
            case .shard, .shareGroups: lists.append(listing.filters)
            case .peer: break
            }
        }
        return Self.union(of: lists)
    }

    /// Joins lists without repeating the filters that they share. A single list, which may be long, is not copied.
    static func union(of lists: [[PressuredFilter]]) -> [PressuredFilter] {
        lists.count == 1 ? lists[0] : Array(Set(lists.joined()))
    }

    /// - Returns: whether the source's filters have changed, apart from their order.
    @discardableResult
    func replace(_ filters: [PressuredFilter], of source: Source) -> Bool {
        self.state.withLock { state in
            let old: [PressuredFilter] = state.current[source]?.filters ?? []
            guard filters != old, filters.count != old.count || Set(filters) != Set(old) else { return false }
            let listing: Listing? =
                filters.isEmpty ? nil : Self.listing(of: filters, reusing: state.recent[source]?.listing)
            if let ended: Listing = exchange(&state.current[source], with: listing) {
                state.recent[source] = (ended, 0)
            }
            self.indexes.withLock { $0[source] = listing?.index }
            self.conditions.store(state.current.values.reduce(0) { $0 | $1.conditions }, ordering: .relaxed)
            return true
        }
    }

    private static func listing(of filters: [PressuredFilter], reusing recent: Listing?) -> Listing {
        if let recent, recent.filters == filters { return recent }
        let conditions: UInt8 = filters.reduce(0) { $0 | Self.bit($1.condition) }
        return Listing(filters: filters, index: PressureIndex(filters), conditions: conditions)
    }

    /// Frees the listings that are unlikely to return. Call it every second.
    func onSecond() {
        self.state.withLock { state in
            guard !state.recent.isEmpty else { return }
            state.recent = state.recent.compactMapValues {
                $0.age < Self.recentSeconds ? ($0.listing, $0.age + 1) : nil
            }
        }
    }

    /// Whether any filter's messages may be refused.
    @inline(__always)
    var hasFullQueue: Bool {
        self.conditions.load(ordering: .relaxed) & (Self.bit(.full) | Self.bit(.fullOfflineMember)) != 0
    }

    @inline(__always)
    func has(_ condition: PressuredFilter.Condition, for message: MessageView) -> Bool {
        guard self.conditions.load(ordering: .relaxed) & Self.bit(condition) != 0 else { return false }
        return self.indexes.withLock { $0 }.values.contains { $0.has(condition, topic: message.topic) }
    }

    /// Whether all members that a group has at a peer are busy.
    func isBusy(group filter: [UInt8], at peer: PeerSlot) -> Bool {
        guard self.conditions.load(ordering: .relaxed) & Self.bit(.busyGroup) != 0 else { return false }
        return self.indexes.withLock { $0[.peer(peer)]?.busyGroups.contains(filter) == true }
    }

    /// The condition's bit in `conditions`. Using `rawValue` would cost a call into another module for every message.
    private static func bit(_ condition: PressuredFilter.Condition) -> UInt8 {
        switch condition {
        case .slow: 1
        case .full: 2
        case .fullOfflineMember: 4
        case .busyGroup: 8
        }
    }
}
