import NIOCore

/// Decides what storage holds about a shard's wills, so that they outlive the process. [MQTT-3.1.2-8]
///
/// It returns journal entries, which the shard submits.
struct WillStore {
    /// What is stored about one session's will.
    struct Record {
        /// 0 if no will is stored.
        fileprivate var number: UInt64 = 0
        /// The session is not persistent, but a session row under `number` has its client ID.
        fileprivate var namesClient: Bool = false

        init(number: UInt64 = 0) {
            self.number = number
        }
    }

    /// A will from an earlier process whose session has ended.
    typealias Orphan = (will: Stored.Will, owner: OfflineAccess.Owner?)

    private let shared: BrokerShared
    private var orphans: [Orphan] = []
    private(set) var publishedCount: UInt64 = 0

    init(_ shared: BrokerShared) {
        self.shared = shared
    }

    var hasOrphans: Bool { !self.orphans.isEmpty }

    mutating func load(_ orphans: [Orphan]) { self.orphans = orphans }

    mutating func takeOrphans() -> [Orphan] { exchange(&self.orphans, with: []) }

    mutating func onPublished() { self.publishedCount += 1 }

    /// - Parameter dueAt: by the broker's clock; 0 while the client is connected.
    func put(_ will: StoredWill, of session: Session, dueAt: UInt64) -> JournalEntry {
        if session.storedWill.number == 0 {
            let number: UInt64 = session.state.storedNumber
            session.storedWill.number = number == 0 ? self.shared.makeSessionNumber() : number
        }
        return Self.put(will, as: session.storedWill.number, dueAt: dueAt)
    }

    static func put(_ will: StoredWill, as number: UInt64, dueAt: UInt64) -> JournalEntry {
        var record = ByteBuffer()
        will.withMessage(expiry: UInt64(will.keepAliveSeconds)) { MessageRecord.append($0, qos: will.qos, to: &record) }
        let stored = Stored.Will(
            session: number,
            record: [UInt8](record.readableBytesView),
            expirySeconds: will.expirySeconds,
            delaySeconds: will.delaySeconds,
            dueAt: dueAt
        )
        return .put(.will(stored))
    }

    /// Stores the client ID for a will whose session is not persistent. A replica node then recognizes the client when
    /// it reconnects, and publishes the will first. A later process needs it for the will's stamp.
    func putClient(of session: Session) -> JournalEntry? {
        let number: UInt64 = session.storedWill.number
        guard number != 0, number != session.state.storedNumber, session.state.expirySeconds == 0,
            self.shared.storage?.hasReplicas == true || !self.shared.configuration.stampFilters.isEmpty
        else { return nil }
        session.storedWill.namesClient = true
        let stored = Stored.Session(
            number: number,
            clientID: session.clientID.text,
            userName: session.state.userName?.text,
            expirySeconds: 0,
            disconnectedAt: 0
        )
        return .put(.session(stored))
    }

    /// - Returns: the number of the rows to delete, and whether there is a session row too; nil if nothing is stored.
    func remove(from session: Session) -> (number: UInt64, hasSessionRow: Bool)? {
        let record: Record = exchange(&session.storedWill, with: Record())
        return record.number == 0 ? nil : (record.number, record.namesClient)
    }
}
