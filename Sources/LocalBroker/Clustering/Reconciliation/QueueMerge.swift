import NIOCore
import Protocol

/// Selects the messages of an older copy of a session that the newer one has neither queued nor delivered.
///
/// After a failure or a network partition, two nodes can each have a session for the same client. The node with the
/// newer copy (`own`) claims the older one (`other`), and adds its subscriptions, its delivery history and its missing
/// messages. `SessionState.merge` does so in one step, and `PagedMerge` page by page for a deep queue.
///
/// The merge must lose no unacknowledged message, and should duplicate none. It must also respect the client's QoS 2
/// state. A client *holds* a packet identifier from PUBLISH until PUBREL, and meanwhile drops any message with that
/// identifier as a duplicate. Each identifier that the client may hold from the older copy is therefore either
/// *carried*, which means that its message keeps it, or *released* with a PUBREL before it is used again.
///
/// ## Recognizing a message
///
/// Messages are compared by their *identity*, the `MessageID` that the publisher's node gave them. A message is *known*
/// if the newer copy has it in its queue or its `DeliveryHistory`, or if this merge has already selected it. A message
/// without an identity is described by its content and packet identifier, which different messages can share. Such a
/// match counts only if both messages were first queued at the same time, or if the older copy is *provisional*:
/// recovered from a replica, and not resumed by a client since (`ProvisionalSession`).
///
/// ## Algorithm
///
/// `filter` visits the unfinished QoS 1 and 2 messages of the older copy in order:
///
/// 1. Skip a message that a provisional copy inherited from its replica, if the newer copy descends from the same or a
///    later state of the original (`isObsolete`).
/// 2. Decide whether the client may hold the message's packet identifier (`mayBeHeld`). If so, the identifier is
///    released, unless step 4 or 6 carries it.
/// 3. If the client has already sent PUBREC, add the message to the history and skip it.
/// 4. If the client may hold the identifier, and the newer copy has the same message but cannot have sent it, give that
///    message the identifier, unless it could collide (`renumberUnsent`).
/// 5. Skip the message if it is known, if it is in the older copy's own history, or if the client has unsubscribed and
///    none of the remaining filters matches it.
/// 6. Otherwise select the message as a waiting one. It keeps its packet identifier if the client may hold that
///    identifier and no collision is possible (`carry`). Otherwise it gets a new identifier.
///
/// The caller appends the selected messages to the newer queue, so they can arrive late or out of order.
///
/// ```text
/// newer copy   history: 1 2     queue: 5 6
/// older copy   history: 1       queue: 2 3 4 5
/// result       history: 1 2     queue: 5 6 3 4
/// ```
///
/// ## Failures
///
/// The other node keeps its copy until the merged session is stored, so an interrupted merge is repeated. A history
/// that is missing or truncated can cause duplicates, but no loss. `docs/internals/session-recovery.md` lists those
/// cases.
struct QueueMerge {
    /// How the older queue is passed to `filter`.
    enum Extent {
        case complete
        /// In pages, in order. `mayHaveShrunk` is true if the queue can have lost messages while no client was
        /// connected.
        case pages(mayHaveShrunk: Bool)
    }

    /// How many queued messages may have been sent without a record of that in storage.
    private static let possiblySentMax: Int = 1_024
    /// How many packet identifiers may be missing among inherited messages, as after acknowledgements out of order.
    private static let gapsMax: Int = 4_096

    private let extent: Extent
    private let provisional: ProvisionalSession?
    private let shares: ShareNumbers
    private let filters: Set<FilterKey>
    private var ledger: SessionLedger
    private var history: NumberRuns
    /// The newer copy's deliveries in memory when the merge began, with their packet identifiers.
    private let queued: [MessageID: UInt16]
    /// The time at which each of the newer copy's messages without an identity was first queued. Such messages exist,
    /// for example, if a single node has become a pair. Two messages with equal times, content and packet identifiers
    /// are the same message, even if neither copy is provisional.
    private let queueTimes: [MessageID: UInt64]
    /// The packet identifiers that the other copy has carried over from an earlier merge.
    private let carried: PacketIDSet
    /// The packet identifiers that the newer copy's queue uses. Nil if no identifier can be carried, because the two
    /// copies may not have used separate ranges (`IdentifierRange`).
    private var taken: PacketIDSet?
    /// The newer copy's acknowledged deliveries without identities when the merge began. Later ones are left out,
    /// because they may be messages that this merge has added.
    private let unidentified: NumberRuns
    /// The selected deliveries that have identities.
    private(set) var added: NumberRuns = NumberRuns()
    private var position: Int = 0
    private var inFlight: Int = 0

    /// - Parameters:
    ///   - other: must have only the subscriptions that the merge adds.
    ///   - isBridge: a bridge's session uses all packet identifiers.
    init(of other: SessionState, into own: SessionState, extent: Extent, isBridge: Bool = false) {
        var queued: [MessageID: UInt16] = [:]
        var taken = PacketIDSet()
        var times: [MessageID: UInt64] = [:]
        own.queue.forEachUnfinished { entry, record in
            _ = taken.insert(entry.packetID)
            guard let message = MessageRecord.read(record) else { return }
            let id = MessageID(of: message, entry, shares: own.shares)
            queued[id] = entry.packetID
            if !message.id.isPresent, entry.packetID != 0 { times[id] = PublicationTime.of(message) }
        }
        self.extent = extent
        self.provisional = other.provisional
        self.shares = other.shares
        self.filters = Set(other.subscriptions.keys)
        self.ledger = other.ledger ?? SessionLedger()
        self.history = other.history?.all ?? NumberRuns()
        self.queued = queued
        self.queueTimes = times
        self.carried = other.occasional.carriedIdentifiers
        let usesAll: Bool = isBridge || own.ledger?.releasesFirst == true || other.ledger?.releasesFirst == true
        self.taken = usesAll || own.expirySeconds == 0 || !own.subscribesExactlyOnce ? nil : taken
        self.unidentified = own.ledger?.unidentified ?? NumberRuns()
    }

    /// Returns the missing messages, and notes in `own` which packet identifiers must be released first.
    ///
    /// - Parameter tail: the deliveries of `own` that are only in storage.
    mutating func filter(_ page: SessionQueue, into own: inout SessionState, tail: NumberRuns) -> SessionQueue {
        let wanted: Set<FilterKey>? = self.wantedFilters(of: own)
        var messages: SessionQueue = SessionQueue()
        self.inFlight += page.inFlight
        page.forEachUnfinished { entry, record in
            guard let message = MessageRecord.read(record) else { return }
            self.position += 1
            guard !self.isObsolete(entry, in: page) else { return }
            let id: MessageID = MessageID(of: message, entry, shares: self.shares)
            let hasIdentity: Bool = message.id.isPresent
            let isDelivered: Bool =
                hasIdentity ? own.hasDelivered(id, hasIdentity: true) : self.unidentified.contains(id)
            let isQueued: Bool = self.queued[id] != nil || tail.contains(id) || self.added.contains(id)
            let hasSameTime = self.queueTimes[id].map { $0 == PublicationTime.of(message) } == true
            let isKnown: Bool = (hasIdentity || hasSameTime || self.provisional != nil) && (isDelivered || isQueued)
            let isFinished: Bool = isDelivered && own.ledger?.completed.contains(entry.packetID) == true
            var needsRelease: Bool = !isFinished && self.mayBeHeld(entry, id: id, isKnown: isKnown)
            defer { if needsRelease { _ = own.occasional.owedReleases.insert(entry.packetID) } }
            guard entry.state != .awaitingComplete else {
                if hasIdentity { self.history.insert(id) } else { self.ledger.unidentified.insert(id) }
                return
            }
            // The newer copy has the same message waiting with the same packet identifier. Marking the identifier as
            // carried ensures that a PUBREL releases it if the message is dropped.
            if self.provisional == nil, !isDelivered, self.queued[id] == entry.packetID, self.mayHaveBeenSent(entry),
                own.queue.find(entry.packetID) == nil
            {
                _ = own.occasional.carriedIdentifiers.insert(entry.packetID)
            }
            if needsRelease, hasIdentity, !isDelivered, self.renumberUnsent(id, as: entry.packetID, in: &own) {
                needsRelease = false
            }
            guard !isKnown, !hasIdentity || !self.history.contains(id) else { return }
            if let wanted, entry.share == 0, !Self.matches(message, wanted) { return }
            if hasIdentity, self.added.weight < TailScan.weightMax { self.added.insert(id) }
            var copy: SessionQueue.Entry = entry
            copy.state = .waiting
            if needsRelease, self.carry(entry.packetID, into: &own) { needsRelease = false } else { copy.packetID = 0 }
            copy.message = 0
            copy.share = 0
            if let group = self.shares.filter(entry.share) { copy.share = own.shares.assign(group) ?? 0 }
            _ = messages.add(migrated: record, copy)
        }
        return messages
    }

    /// Adds the deliveries that the client has acknowledged to the older copy, as far as they are known by now.
    func addHistory(to own: inout SessionState) {
        own.renewLedger { $0.unidentified.formUnion(self.ledger.unidentified) }
        if !own.hasHistory, !self.history.isEmpty { own.history = DeliveryHistory() }
        own.history?.formUnion(self.history)
    }

    /// Whether the current message came from a replica of a state that the newer copy descends from.
    private func isObsolete(_ entry: SessionQueue.Entry, in page: SessionQueue) -> Bool {
        guard self.ledger.isSuperseded, let provisional = self.provisional else { return false }
        guard case .pages(let mayHaveShrunk) = self.extent else {
            return self.position <= provisional.inheritedCount(in: page)
        }
        // The last inherited message is in a later page, so each one must have an identifier that fits its position.
        let following: Int = Int(provisional.inherited.count) - self.position
        guard following >= 0, entry.packetID != 0 else { return false }
        let cycle: Int = Int(UInt16.max)
        let distance: Int = (Int(provisional.inherited.lastPacketID) + cycle - Int(entry.packetID)) % cycle
        let gaps: Int = distance - following
        return gaps >= 0 && gaps <= (mayHaveShrunk ? 0 : Self.gapsMax)
    }

    /// Lets a message keep its packet identifier, if the identifier cannot collide with another. The client then
    /// recognizes the message if it has already received it, and otherwise needs no PUBREL first.
    private mutating func carry(_ packetID: UInt16, into own: inout SessionState) -> Bool {
        assert(packetID != 0, "only an identifier that the client may hold is carried")
        guard IdentifierRange(containing: packetID) != IdentifierRange(containing: own.queue.lastPacketID),
            !own.occasional.owedReleases.contains(packetID), self.taken?.insert(packetID) == true
        else { return false }
        own.queue.staysInRange = true
        RecoveryBranch.packetIdentifierCarriedOver.mark()
        _ = own.occasional.carriedIdentifiers.insert(packetID)
        return true
    }

    /// If the newer copy has queued this message but cannot have sent it, renumbers it with the packet identifier under
    /// which the older copy may have sent it. Returns whether it did.
    private mutating func renumberUnsent(_ id: MessageID, as packetID: UInt16, in own: inout SessionState) -> Bool {
        guard let current: UInt16 = self.queued[id], current != 0, own.ledger?.mayHaveSent(current) != true,
            !own.occasional.carriedIdentifiers.contains(current),
            let index: CircularBuffer<SessionQueue.Entry>.Index = own.queue.findWaiting(
                current,
                id,
                shares: own.shares
            ),
            self.carry(packetID, into: &own)
        else { return false }
        own.queue.setPacketID(packetID, at: index)
        return true
    }

    /// Whether the client may hold the message's packet identifier, with nothing in the newer copy to release it.
    private func mayBeHeld(_ entry: SessionQueue.Entry, id: MessageID, isKnown: Bool) -> Bool {
        guard self.mayHaveBeenSent(entry) else { return false }
        guard self.provisional == nil else { return !isKnown }
        // If the newer copy has the same message with the same identifier, a PUBREL would let the client accept it
        // twice.
        return !isKnown || self.queued[id] != entry.packetID
    }

    private func mayHaveBeenSent(_ entry: SessionQueue.Entry) -> Bool {
        guard entry.qos == .exactlyOnce, entry.packetID != 0 else { return false }
        let isAtHead: Bool = self.position <= self.inFlight + Self.possiblySentMax
        return isAtHead && (entry.state != .waiting || self.ledger.mayHaveSent(entry.packetID))
            || self.carried.contains(entry.packetID)
    }

    /// The filters of the merged session; nil if no unsubscription has removed a filter, so that all messages are
    /// wanted.
    private func wantedFilters(of own: SessionState) -> Set<FilterKey>? {
        let removed: Set<FilterKey> =
            own.ledger?.unsubscribed.union(self.ledger.unsubscribed) ?? self.ledger.unsubscribed
        guard removed.contains(where: { own.subscriptions[$0] == nil && !self.filters.contains($0) }) else {
            return nil
        }
        return self.filters.union(own.subscriptions.keys)
    }

    private static func matches(_ message: MessageView, _ filters: Set<FilterKey>) -> Bool {
        filters.contains { filter in
            filter.bytes.withUnsafeBytes { TopicFilter.matches(filter: $0, topic: message.topic) }
        }
    }
}
