import NIOCore
import Protocol

/// A session as it was stored by an earlier process.
struct LoadedSession: Sendable {
    /// How many QoS 1 messages in flight, finished or not, may precede a QoS 2 message besides the client's window.
    private static let extraInFlightMax: Int = 1_024

    var clientID: ClientID
    var state: SessionState
    /// When the client disconnected, by the broker's clock.
    var disconnectedAt: UInt64
    /// The client was connected when the earlier process ended.
    let wasConnected: Bool
    /// The will whose Will Delay Interval is running, and when it is due.
    var will: (StoredWill, dueAt: UInt64)?
    /// Nil if the session has no QoS 2 subscription, belongs to a bridge, or was stored by release 0.3.0.
    private(set) var identifiers: StoredIdentifiers?
    /// How many more QoS 2 messages may have been sent (`count`), and how far along the queue they can be (`reach`).
    private var possiblySent: (count: Int, reach: Int) = (0, 0)
    /// The last QoS 2 message that may have been sent.
    private var sentThrough: UInt64 = 0
    /// The memory that the loaded messages use so far.
    private var memory = 0
    /// The last message of the tail that the client is known to have received; 0 for none.
    private(set) var receivedThrough: UInt64 = 0

    /// - Parameters:
    ///   - nowMilliseconds: counts as the time of the disconnect if the client was connected until the end.
    ///   - wallLead: how far the wall clock is ahead of the broker's.
    init(_ stored: Stored.Session, nowMilliseconds: UInt64, wallLead: Int64) {
        self.clientID = ClientID(text: stored.clientID)
        self.state = SessionState()
        self.state.needsNoRepeated = true
        self.state.storedNumber = stored.number
        self.state.userName = stored.userName.map { UserName($0) }
        self.state.expirySeconds = stored.expirySeconds
        self.wasConnected = stored.disconnectedAt == 0
        // A clock that was set back must not prolong the session.
        self.disconnectedAt = self.wasConnected ? nowMilliseconds : min(stored.disconnectedAt, nowMilliseconds)
        self.state.epoch =
            self.wasConnected
            ? LoadedEpoch.unknown : LoadedEpoch.estimate(disconnectedAt: stored.disconnectedAt.shifted(by: wallLead))
    }

    mutating func add(_ stored: Stored.Subscription) {
        let held = HeldSubscription(
            options: SubscriptionOptions(rawValue: stored.options & 0b1111),
            identifier: stored.identifier
        )
        guard self.state.subscriptions.updateValue(held, forKey: FilterKey(stored.filter)) == nil else { return }
        self.state.filterBytes += stored.filter.count
        if stored.share != 0 { self.state.shares.restore(stored.filter, number: stored.share) }
        guard let topic = stored.retainedFrom else { return }
        self.state.retained.append(
            RetainedDelivery(
                filter: stored.filter,
                options: held.options,
                subscriptionIdentifier: held.identifier,
                cursor: RetainedCursor(key: topic),
                isStored: true
            )
        )
    }

    /// Adds the stored identifiers. Call this after adding the subscriptions, and before adding the messages.
    ///
    /// - Parameter windowMax: assumed for a member of a share group whose identifiers are not stored.
    mutating func add(_ identifiers: StoredIdentifiers?, windowMax: Int) {
        self.identifiers = identifiers
        let isMember: Bool = !self.state.shares.isEmpty && self.state.subscribesExactlyOnce
        let count: Int = identifiers?.possiblySent ?? (isMember ? windowMax : 0)
        self.possiblySent = (count, count + max(count, Self.extraInFlightMax))
    }

    /// Marks the messages that may have been sent. Call this after adding all messages.
    ///
    /// - Returns: identifiers to store, so that the next load does not mistake later messages for sent ones.
    mutating func finishQueue() -> StoredIdentifiers? {
        if self.sentThrough != 0 { self.state.queue.markSent(through: self.sentThrough) }
        guard var identifiers: StoredIdentifiers = self.identifiers, self.possiblySent.count > 0 else { return nil }
        identifiers.possiblySent -= self.possiblySent.count
        return identifiers
    }

    /// Decides whether the next message is loaded into memory, and counts the message if so. Waiting messages may use
    /// up to `memory` bytes.
    mutating func takes(_ stored: Stored.Delivery, memory: Int) -> Bool {
        let mayBeInFlight: Bool = self.possiblySent.count > 0 && self.possiblySent.reach > 0
        guard self.memory < memory || mayBeInFlight else { return false }
        self.possiblySent.reach -= 1
        if mayBeInFlight, stored.qos == QoS.exactlyOnce.rawValue, !stored.isReceived {
            self.possiblySent.count -= 1
            self.sentThrough = stored.message
        }
        self.memory += Int(stored.size) + SessionQueue.entryBytes
        return true
    }

    /// Adds a message. They must come in the order of their numbers.
    ///
    /// - Returns: false if it is malformed.
    mutating func add(_ message: StoredMessage) -> Bool {
        guard let entry = SessionQueue.Entry(message.delivery) else { return false }
        return message.withRecord { record in
            guard MessageRecord.read(record) != nil else { return false }
            self.state.queue.restore(record, entry)
            return true
        }
    }

    /// Adds a message that stays in the storage.
    mutating func addToTail(_ stored: Stored.Delivery) {
        self.state.queue.restoreInTail(stored)
        if stored.isReceived { self.receivedThrough = stored.message }
    }

    /// Adds further messages that stay in the storage.
    mutating func addToTail(_ summary: TailSummary) {
        self.state.queue.extendTail(summary)
        self.receivedThrough = max(self.receivedThrough, summary.receivedThrough)
    }

    /// Adds a receipt. They must come in the order of their packet identifiers.
    mutating func add(_ stored: Stored.Receipt) {
        guard stored.packetID != Shard.confirmationID else {
            self.state.isConfirmationStored = true
            return
        }
        _ = self.state.received.insert(stored.packetID)
        if !self.state.isConfirmationStored { _ = self.state.unconfirmed.insert(stored.packetID) }
    }

    /// Share groups with this client as a connected member.
    var servedGroups: [FilterKey] { self.wasConnected ? self.state.subscriptions.keys.filter(\.isShared) : [] }

    /// When the session ends, by the broker's clock; nil for never.
    var endsAt: UInt64? {
        guard self.state.expirySeconds != .max else { return nil }
        let seconds = UInt64(self.state.expirySeconds) + self.state.postponedEndSeconds
        let (end, isOver) = self.disconnectedAt.addingReportingOverflow(seconds * 1000)
        return isOver ? nil : end
    }
}
