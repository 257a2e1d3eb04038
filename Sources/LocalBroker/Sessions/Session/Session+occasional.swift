import NIOCore

/// The fields that few sessions use, or that a session uses only briefly. A node can have a hundred thousand offline
/// sessions, so these fields take memory only while one of them is set. A field that ordinary messages set does not
/// belong here.
extension Session {
    struct Occasional: MostlyIdle {
        /// Called once if a client of this node asks for the session while it is migrating to another node.
        var onWanted: (() -> Void)?
        /// Set from the arrival of another copy of the session until the two copies are merged.
        var heldRedirections: HeldRedirections?
        /// Requests for the session that wait because it is busy, for example arriving or merging.
        var heldShardTransfers: [ShardTransferRequest] = []
        /// The number and size of the oldest messages that `QueueFullPolicy.dropOldest` has yet to drop.
        var displacement: (count: Int, bytes: Int) = (0, 0)
        /// When `ExpiredMessages` may search the queue again; `distantFuture` during a search.
        var nextExpirySearch: NIODeadline = .distantPast
        /// The dropped messages that have yet to be reported.
        var drops: RecentDrops?
        /// Receives another node's queue in pages while the session's claim is open.
        var sink: PageSink?
        /// Until this time the client's QoS 2 messages wait, because the replica node may not have the session yet.
        var replicaAwaitedUntil: NIODeadline = .distantPast

        static var idle: Occasional { Occasional() }

        var isIdle: Bool {
            self.drops == nil && self.onWanted == nil && self.heldRedirections == nil
                && self.heldShardTransfers.isEmpty && self.displacement == (0, 0)
                && self.nextExpirySearch == .distantPast && self.sink == nil && self.replicaAwaitedUntil == .distantPast
        }
    }
}

/// The counterpart of `Session.Occasional` for the fields that are transferred with the session.
extension SessionState {
    struct Occasional: MostlyIdle, Sendable {
        /// Shared subscriptions without a route, because the client may not read their topics at present.
        var suspendedShares: Set<FilterKey> = []
        /// Packet identifiers that a merged copy of the session had in use. Until the client gets PUBREL for one, it
        /// would drop a new message with that identifier as a duplicate.
        var owedReleases: PacketIDSet = PacketIDSet()
        /// Packet identifiers that queued QoS 2 messages have kept from another copy of the session, which may have
        /// sent them. Any that remain when the queue is empty become `owedReleases`.
        var carriedIdentifiers: PacketIDSet = PacketIDSet()
        /// The expiry and will deadlines. Set only while an offline session is being transferred.
        var offlineDeadlines: OfflineDeadlines?
        /// See `ImportMark`; 0 for none.
        var importMark: UInt64 = 0
        /// The epoch at which the client may last have received messages ahead of the queue, from a merged copy or past
        /// the `WillGate`; 0 if never. Queued wills that were superseded by then are not sent.
        var mergeEpoch: UInt64 = 0

        static var idle: Occasional { Occasional() }

        var isIdle: Bool {
            self.suspendedShares.isEmpty && self.owedReleases.count == 0 && self.offlineDeadlines == nil
                && self.importMark == 0 && self.mergeEpoch == 0 && self.carriedIdentifiers.count == 0
        }
    }
}
