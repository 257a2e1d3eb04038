import Synchronization

/// The topic filters of the slow, full and busy subscribers on this node's shards and on its peers. Safe on any thread.
final class PressureTable: Sendable {
    enum Source: Hashable {
        case shard(Int)
        case shareGroups
        case peer(PeerSlot)
    }

    private let sources: Mutex<[Source: Set<PressuredFilter>]> = Mutex([:])
    /// Each source has its own index, so that a change does not rebuild the others.
    private let indexes: Mutex<[Source: PressureIndex]> = Mutex([:])
    /// One bit for each condition in the table, so that publishers normally take no lock.
    private let conditions: Atomic<UInt8> = Atomic(0)

    /// The filters of this node's own subscribers.
    var local: Set<PressuredFilter> {
        self.sources.withLock { sources in
            var filters: Set<PressuredFilter> = sources[.shareGroups] ?? []
            for case (.shard, let own) in sources { filters.formUnion(own) }
            return filters
        }
    }

    /// - Returns: whether the source's filters have changed.
    @discardableResult
    func replace(_ filters: Set<PressuredFilter>, of source: Source) -> Bool {
        self.sources.withLock { sources in
            guard filters != sources[source] ?? [] else { return false }
            sources[source] = filters.isEmpty ? nil : filters
            let index = filters.isEmpty ? nil : PressureIndex(filters)
            self.indexes.withLock { $0[source] = index }
            self.conditions.store(sources.values.joined().reduce(0) { $0 | Self.bit($1.condition) }, ordering: .relaxed)
            return true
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
        let filters: Set<PressuredFilter> = self.sources.withLock { $0[.peer(peer)] ?? [] }
        return filters.contains(PressuredFilter(.busyGroup, filter: filter))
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
