import NIOCore

/// Where a session is or was stored: the boot epoch of the node, and the session's number there.
struct SessionHome: Hashable, Sendable {
    var node: UInt64
    var number: UInt64
    /// The session includes everything that the node had stored for it up to this replication batch.
    var batch: UInt64 = 0

    /// Whether this is the same stored session, at the same or a later replication batch.
    func includes(_ other: SessionHome) -> Bool {
        self.node == other.node && self.number == other.number && self.batch >= other.batch
    }
}

/// What happened to a session while another node may have a second copy of it. Merging the copies relies on this.
///
/// While a session has a ledger, acknowledgements are added to its `DeliveryHistory`, which is checked before each
/// send.
///
/// A ledger migrates with its session, but is neither stored nor replicated. `SessionReconciler.sweep` checks the
/// ledgers once a minute. It drops one after two consecutive checks in a healthy cluster, once the messages that were
/// queued at the first check are finished.
struct SessionLedger: Sendable {
    private static let homesMax: Int = 32
    private static let unsubscribedMax: Int = 256

    /// The acknowledged deliveries of messages without identities. Never stored, because they can match other messages.
    var unidentified: NumberRuns = NumberRuns()
    /// The nodes from which the session has migrated or been loaded, with its stored number at each.
    private(set) var homes: [SessionHome] = []
    private(set) var unsubscribed: Set<FilterKey> = []
    /// The ledger can be dropped when the queue has no stored message up to this number; nil while it is still needed.
    var retiresAfter: UInt64?
    /// The session was loaded from storage or a replica, so its earlier homes are unknown.
    private(set) var isRestored: Bool = false
    /// Each new QoS 2 message is preceded by a PUBREL, because another copy may have used any packet identifier. This
    /// applies to bridges, and to sessions from release 0.3.0.
    var releasesFirst: Bool = false
    /// The session is provisional, and is being merged into a later state of its original. Not encoded.
    var isSuperseded: Bool = false
    /// The session has accepted redirected messages, which it may have queued before it was loaded, migrated or merged.
    /// Not encoded.
    var mayHaveDuplicates: Bool = false
    /// The packet identifiers for which the client has sent PUBCOMP to this copy. Not encoded.
    var completed = PacketIDSet()
    /// The packet identifiers of the messages that were loaded.
    private var firstRestored: UInt16 = 0
    private var restoredCount: UInt16 = 0

    init() {}

    init(restoring queue: SessionQueue) {
        self.isRestored = true
        let count: Int = queue.entries.count + queue.tail.count
        guard let first = queue.entries.first?.packetID ?? queue.tail.firstPacketID else { return }
        self.firstRestored = first
        self.restoredCount = UInt16(clamping: max(count, Int(queue.lastPacketID &- self.firstRestored) + 1))
    }

    /// Whether an earlier process may have sent the queued message with this identifier. Sends are not stored.
    func mayHaveSent(_ packetID: UInt16) -> Bool { packetID &- self.firstRestored < self.restoredCount }

    func mayHaveLived(at node: UInt64) -> Bool {
        self.isRestored || self.homes.contains { $0.node == node || node == Redirection.unknownNode }
    }

    mutating func addHome(_ home: SessionHome) {
        guard !self.homes.contains(where: { $0.includes(home) }) else { return }
        self.homes.removeAll(where: home.includes)
        if self.homes.count >= Self.homesMax { self.homes.remove(at: Self.homesMax / 2) }
        self.homes.append(home)
    }

    mutating func forgetHomes() {
        self.homes = []
    }

    mutating func addUnsubscribed(_ filter: FilterKey) {
        if self.unsubscribed.count < Self.unsubscribedMax { self.unsubscribed.insert(filter) }
    }

    /// Adds the ledger of an older copy, except for its unsubscriptions, which must not affect the newer copy.
    mutating func merge(_ other: SessionLedger) {
        self.unidentified.formUnion(other.unidentified)
        for home in other.homes { self.addHome(home) }
        self.isRestored = self.isRestored || other.isRestored
        self.mayHaveDuplicates = self.mayHaveDuplicates || other.mayHaveDuplicates
    }

    // MARK: Encoding

    func encode(into buffer: inout ByteBuffer) {
        let flags: UInt8 = (self.isRestored ? 1 : 0) | (self.releasesFirst ? 2 : 0)
        buffer.writeMultipleIntegers(flags, self.firstRestored, self.restoredCount)
        buffer.writeMultipleIntegers(UInt16(self.homes.count), UInt16(self.unsubscribed.count))
        for home in self.homes { buffer.writeMultipleIntegers(home.node, home.number, home.batch) }
        for filter in self.unsubscribed {
            buffer.writeInteger(UInt16(filter.bytes.count))
            buffer.writeBytes(filter.bytes)
        }
        self.unidentified.encode(into: &buffer)
    }

    /// Returns nil if the bytes are malformed.
    static func decode(_ buffer: inout ByteBuffer) -> SessionLedger? {
        guard let (flags, first, count) = buffer.readMultipleIntegers(as: (UInt8, UInt16, UInt16).self), flags <= 3,
            let (homeCount, filterCount) = buffer.readMultipleIntegers(as: (UInt16, UInt16).self)
        else { return nil }
        var ledger: SessionLedger = SessionLedger()
        ledger.isRestored = flags & 1 != 0
        ledger.releasesFirst = flags & 2 != 0
        ledger.firstRestored = first
        ledger.restoredCount = count
        for _ in 0..<homeCount {
            guard let (node, number, batch) = buffer.readMultipleIntegers(as: (UInt64, UInt64, UInt64).self) else {
                return nil
            }
            ledger.addHome(SessionHome(node: node, number: number, batch: batch))
        }
        for _ in 0..<filterCount {
            guard let length = buffer.readInteger(as: UInt16.self), length > 0,
                let filter = buffer.readBytes(length: Int(length))
            else { return nil }
            ledger.addUnsubscribed(FilterKey(filter))
        }
        guard let unidentified = NumberRuns.decode(&buffer) else { return nil }
        ledger.unidentified = unidentified
        return ledger
    }
}

extension SessionState {
    /// Changes the ledger, starting one if necessary, and postpones its retirement.
    mutating func renewLedger(_ body: (inout SessionLedger) -> Void) {
        var ledger: SessionLedger = self.ledger.take() ?? SessionLedger()
        ledger.retiresAfter = nil
        body(&ledger)
        self.ledger = ledger
    }
}
