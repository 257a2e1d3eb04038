/// The latest known connection of each client, in the order in which this node learned of them.
///
/// At its capacity the log forgets the oldest entries, except those of clients that are connected to this node.
/// Forgetting an entry can let a stale will through, but never suppresses a will.
///
/// An entry is *direct* if it is for a connection to this node, or for a connection that replaced such a connection
/// soon afterwards. A peer's *receipt* is the position up to which the peer has another node's direct entries
/// (`ConnectionSelection`).
struct ConnectionLog: Sendable {
    struct Entry: Sendable {
        var epoch: UInt64
        /// The epoch of the entry that this one replaced; 0 if there was none.
        var previousEpoch: UInt64
        var serial: UInt64
        /// When this node learned of the connection, by the monotonic clock.
        var notedAtSeconds: UInt32
        /// The client has a connection to this node, though possibly an older one.
        var isLocal: Bool
        var isDirect: Bool
    }

    /// An entry's place in the log.
    private struct Item: Sendable {
        let client: UInt64
        let serial: UInt64
    }

    /// The place of an entry that is not direct, and where the entry came from.
    private struct RelayedItem: Sendable {
        let item: Item
        let source: ConnectionPosition
        /// Shared by consecutive items with the same source, and higher for later ones.
        let run: UInt64
    }

    /// An upper bound on the time that a working link takes to send a direct entry.
    private static let sendingSeconds: Int = 10

    private let capacityMin: Int
    private var entries: [UInt64: Entry] = [:]
    /// Each entry has an item in one of these arrays, which are sorted by serial. The items of replaced entries remain
    /// until the next compaction.
    private var direct: [Item] = []
    private var relayed: [RelayedItem] = []
    private var localCount: Int = 0
    /// The highest epoch that was evicted. Without it, nodes could pass evicted entries to each other indefinitely.
    private var evictedEpoch: UInt64 = 0
    /// The number of entries ever added.
    private(set) var serial: UInt64 = 0
    /// The serial of the last direct entry. Direct pages end there, so that all peers report the same receipt.
    private var directSerial: UInt64 = 0

    init(capacityMin: Int = 65_536) {
        self.capacityMin = capacityMin
    }

    subscript(client: UInt64) -> Entry? { self.entries[client] }

    /// Records a connection, unless the same or a later one is known.
    ///
    /// - Returns: the client's entry before the call.
    @discardableResult
    mutating func note(
        _ connection: AcceptedConnection,
        isLocal: Bool = false,
        source: ConnectionPosition? = nil,
        nowSeconds: Int
    ) -> Entry? {
        let old: Entry? = self.entries[connection.client]
        let knownEpoch: UInt64 = old?.epoch ?? (isLocal ? 0 : self.evictedEpoch)
        if connection.epoch > knownEpoch {
            self.serial += 1
            // A peer's receipt covers every direct entry. If a direct entry may still be unsent, the entry that
            // replaces it must be direct too.
            let mayBeUnsent: Bool =
                old.map { $0.isDirect && nowSeconds - Int($0.notedAtSeconds) <= Self.sendingSeconds } ?? false
            let source: ConnectionPosition? = mayBeUnsent ? nil : source
            let item: Item = Item(client: connection.client, serial: self.serial)
            if let source {
                let run: UInt64 = self.relayed.last.flatMap { $0.source == source ? $0.run : nil } ?? self.serial
                self.relayed.append(RelayedItem(item: item, source: source, run: run))
            } else {
                self.directSerial = self.serial
                self.direct.append(item)
            }
            self.entries[connection.client] = Entry(
                epoch: connection.epoch,
                previousEpoch: old?.epoch ?? 0,
                serial: self.serial,
                notedAtSeconds: UInt32(clamping: nowSeconds),
                isLocal: old?.isLocal ?? false,
                isDirect: source == nil
            )
        }
        if isLocal { self.setLocal(connection.client, true) }
        let capacity: Int = max(self.capacityMin, 2 * self.localCount)
        if self.entries.count > capacity {
            self.compact(to: capacity - capacity / 4)
        } else if self.direct.count + self.relayed.count > 2 * self.entries.count {
            self.compact(to: capacity)
        }
        return old
    }

    mutating func setLocal(_ client: UInt64, _ isLocal: Bool) {
        guard let entry = self.entries[client], entry.isLocal != isLocal else { return }
        self.entries[client]?.isLocal = isLocal
        self.localCount += isLocal ? 1 : -1
    }

    /// Forgets the connections that became known before this time, except those of clients that are connected here.
    ///
    /// A peer can announce these connections again, but each node then keeps them long enough for the announcements to
    /// stop, so `evictedEpoch` is not raised. Raising `evictedEpoch` would make this node ignore a peer whose clock is
    /// behind.
    mutating func forget(notedBeforeSeconds limit: Int) {
        let old: [UInt64] = self.entries.filter { !$0.value.isLocal && Int($0.value.notedAtSeconds) < limit }.map(\.key)
        guard !old.isEmpty else { return }
        for client in old { self.entries[client] = nil }
        self.compact(to: self.entries.count)
    }

    /// Whether a later connection of the client is known.
    ///
    /// - Parameter serial: ignore the latest connection if it was added after this position.
    func isSuperseded(_ connection: AcceptedConnection, asOf serial: UInt64 = .max) -> Bool {
        guard let entry = self.entries[connection.client] else { return false }
        return (entry.serial <= serial ? entry.epoch : entry.previousEpoch) > connection.epoch
    }

    /// Whether a later connection of the client is known to have begun before `epoch`.
    func isSuperseded(_ connection: AcceptedConnection, before epoch: UInt64) -> Bool {
        guard let entry = self.entries[connection.client] else { return false }
        let candidate: UInt64 = entry.epoch < epoch ? entry.epoch : entry.previousEpoch
        return candidate > connection.epoch && candidate < epoch
    }

    func page(after serial: UInt64, countMax: Int, selection: ConnectionSelection = .direct) -> ConnectionPage {
        switch selection {
        case .direct:
            let start: Int = Self.firstIndex(in: self.direct, from: 0) { $0.serial > serial }
            var page: ConnectionPage = self.page(of: self.direct[start...], countMax: countMax, end: self.directSerial)
            if page.connections.isEmpty { page.serial = self.serial }
            return page
        case .relayed(let through, let receipts):
            let end: UInt64 = min(self.serial, through)
            var index: Int = Self.firstIndex(in: self.relayed, from: 0) { $0.item.serial > serial }
            let items = AnyIterator<Item> {
                while index < self.relayed.count, self.relayed[index].item.serial <= end {
                    let next: RelayedItem = self.relayed[index]
                    index += 1
                    if next.source.serial > receipts[next.source.node, default: 0] { return next.item }
                    // Every link reads the entries of every node, so skipping them one by one would cost N² steps per
                    // connect.
                    index = Self.firstIndex(in: self.relayed, from: index) { $0.run > next.run }
                }
                return nil
            }
            return self.page(of: items, countMax: countMax, end: end)
        }
    }

    /// - Parameter end: the position of the page if it is not full.
    private func page(of items: some Sequence<Item>, countMax: Int, end: UInt64) -> ConnectionPage {
        var connections: [AcceptedConnection] = []
        for item in items {
            guard let entry = self.entries[item.client], entry.serial == item.serial else { continue }
            connections.append(AcceptedConnection(client: item.client, epoch: entry.epoch))
            if connections.count >= countMax { return ConnectionPage(connections: connections, serial: item.serial) }
        }
        return ConnectionPage(connections: connections, serial: end)
    }

    /// Binary search. `isAfter` must hold for all items that follow one for which it holds.
    private static func firstIndex<Element>(
        in order: [Element],
        from start: Int,
        where isAfter: (Element) -> Bool
    ) -> Int {
        guard start < order.count, !isAfter(order[start]) else { return start }
        var low: Int = start
        var high: Int = order.count
        while low < high {
            let middle: Int = (low + high) / 2
            if isAfter(order[middle]) { high = middle } else { low = middle + 1 }
        }
        return low
    }

    /// Evicts the oldest entries that are not local until `count` remain, and removes replaced items. It works in
    /// place, because it runs every minute and new arrays of this size would fragment the heap.
    private mutating func compact(to count: Int) {
        self.evict(to: count)
        let entries: [UInt64: Entry] = self.entries
        self.direct.removeAll { entries[$0.client]?.serial != $0.serial }
        self.relayed.removeAll { entries[$0.item.client]?.serial != $0.item.serial }
    }

    private mutating func evict(to count: Int) {
        var (direct, relayed) = (self.direct[...], self.relayed[...])
        while self.entries.count > count {
            let isDirectOlder: Bool = (direct.first?.serial ?? .max) < (relayed.first?.item.serial ?? .max)
            guard let item: Item = isDirectOlder ? direct.popFirst() : relayed.popFirst()?.item else { return }
            guard let entry = self.entries[item.client], entry.serial == item.serial, !entry.isLocal else { continue }
            self.entries[item.client] = nil
            self.evictedEpoch = max(self.evictedEpoch, entry.epoch)
        }
    }
}
