import NIOCore

/// The retained values that `RetainedCatchUp` has queued for a session, and whose original messages may still arrive.
///
/// Only clusters without message identities use it. Others keep the same record in the `SessionLedger`.
struct RestatedValues: Sendable {
    /// The limit for each session, here or in its ledger.
    static let countMax: Int = 4_096
    /// How long a peer without storage or replication keeps a backlog.
    private static let lifetime: TimeAmount = .minutes(10)

    private var values: Set<MessageID> = []
    private var expiry: NIODeadline = .distantPast

    var isEmpty: Bool { self.values.isEmpty }

    mutating func insert(_ value: MessageID, now: NIODeadline) {
        self.expire(now: now)
        guard self.values.count < Self.countMax else { return }
        self.values.insert(value)
        self.expiry = now + Self.lifetime
    }

    /// - Returns: whether the value was present. Each value replaces only one message.
    mutating func remove(_ value: MessageID, now: NIODeadline) -> Bool {
        self.expire(now: now)
        return self.values.remove(value) != nil
    }

    private mutating func expire(now: NIODeadline) {
        if self.expiry <= now { self.values = [] }
    }
}
