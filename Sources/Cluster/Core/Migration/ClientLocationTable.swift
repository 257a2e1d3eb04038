import DunlinClusterTypes
import Support

/// Records the last two nodes to which each client has connected.
///
/// A client should wait only for those unresponsive nodes that may have its session. Every node knows them without
/// asking: it sees the claim for each connection, and receives the list of a peer's sessions when they link. The table
/// is only a hint, because its capacity is limited and a session may have ended since its node's last `ClientCensus`.
package struct ClientLocationTable: Sendable {
    package struct Holders: Hashable, Sendable {
        /// Where the client connected last.
        package var last: String
        /// The epoch of the client's last connection.
        var epoch: UInt64
        /// The node to which the client connected before `last`. If the session did not migrate, it is still on that
        /// node.
        var previous: String?
    }

    /// One client, in 24 bytes.
    private struct Entry: Sendable {
        var epoch: UInt64
        /// Indices into `names`; 0 for none.
        package var last: UInt16
        var previous: UInt16 = 0
    }

    /// At least this many clients are remembered, and at most twice as many, which takes 50 MB.
    static let countMin = 780_000

    private let countMin: Int
    /// The entries, by hash of the client identifier. When `recent` is full, it replaces `older`, whose entries are
    /// forgotten.
    private var recent: [UInt64: Entry] = [:]
    private var older: [UInt64: Entry] = [:]
    private var numbers: [String: UInt16] = [:]
    private var names: [String] = [""]
    /// For each node in `names`, the number of calls of `note` since its entries were last pruned.
    private var notes: [Int] = [0]
    /// The index of the node that was noted last. Claims arrive in batches, so consecutive entries usually name the
    /// same node.
    private var lastNumber: UInt16 = 0

    init(countMin: Int = Self.countMin) {
        self.countMin = countMin
    }

    /// How many clients are remembered.
    var count: Int { self.recent.count + self.older.count }

    /// A client has connected to a node, or the node has listed the client's session.
    mutating func note(_ clientID: String, at node: String, epoch: UInt64) {
        let number = self.number(of: node)
        self.lastNumber = number
        self.notes[Int(number)] += 1
        let key = Self.key(clientID)
        guard var entry = self.recent[key] ?? (self.older.isEmpty ? nil : self.older.removeValue(forKey: key)) else {
            return self.put(Entry(epoch: epoch, last: number), key)
        }
        if entry.last == number {
            entry.epoch = max(entry.epoch, epoch)
        } else if epoch >= entry.epoch {
            entry = Entry(epoch: epoch, last: number, previous: entry.last)
        } else {
            entry.previous = number
        }
        self.put(entry, key)
    }

    /// Forgets where a client has connected up to this epoch, because its session is now on this node. Only a node to
    /// which the client has connected since then still needs to be asked for the session.
    mutating func forget(_ clientID: String, upTo epoch: UInt64) {
        let key = Self.key(clientID)
        let entry = self.recent.removeValue(forKey: key) ?? self.older.removeValue(forKey: key)
        self.recent.shrinkIfSparse()
        guard let entry, entry.epoch > epoch else { return }
        self.put(Entry(epoch: entry.epoch, last: entry.last), key)
    }

    /// Removes a node from the entries of the clients for which, according to its census, the node has no session.
    mutating func prune(_ node: String, by census: ClientCensus) {
        // Removing a few entries does not justify a pass over a large table.
        guard let number = self.numbers[node], self.notes[Int(number)] * 4 * self.numbers.count >= self.count else {
            return
        }
        self.notes[Int(number)] = 0
        Self.prune(&self.recent, number, census)
        Self.prune(&self.older, number, census)
    }

    private static func prune(_ entries: inout [UInt64: Entry], _ node: UInt16, _ census: ClientCensus) {
        for (key, entry) in entries where (entry.last == node || entry.previous == node) && !census.mayContain(key) {
            let other: UInt16 = entry.last == node ? entry.previous : entry.last
            entries[key] = other == 0 || other == node ? nil : Entry(epoch: entry.epoch, last: other)
        }
    }

    package func holders(of clientID: String) -> Holders? {
        let key = Self.key(clientID)
        guard let entry = self.recent[key] ?? self.older[key] else { return nil }
        return Holders(
            last: self.names[Int(entry.last)],
            epoch: entry.epoch,
            previous: entry.previous == 0 ? nil : self.names[Int(entry.previous)]
        )
    }

    private mutating func put(_ entry: Entry, _ key: UInt64) {
        if self.recent.count >= self.countMin, self.recent[key] == nil {
            self.older = self.recent
            self.recent = [:]
        }
        self.recent[key] = entry
    }

    /// If two clients share a hash, one of them may wait needlessly, or receive its older session a moment later.
    private static func key(_ clientID: String) -> UInt64 { StableHash.hash(clientID) }

    private mutating func number(of node: String) -> UInt16 {
        if self.lastNumber != 0, self.names[Int(self.lastNumber)] == node { return self.lastNumber }
        if let number = self.numbers[node] { return number }
        // Node names change over time. When the numbers are used up, start again with an empty table.
        if self.names.count > Int(UInt16.max) { self = ClientLocationTable(countMin: self.countMin) }
        let number = UInt16(self.names.count)
        self.names.append(node)
        self.notes.append(0)
        self.numbers[node] = number
        return number
    }
}
