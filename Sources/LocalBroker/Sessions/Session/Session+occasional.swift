import NIOCore

/// The fields that few sessions use, or that a session uses only briefly. A node can have a hundred thousand offline
/// sessions, so these fields take memory only while one of them is set. A field that ordinary messages set does not
/// belong here.
extension Session {
    struct Occasional: MostlyIdle {
        fileprivate var onWanted: (() -> Void)?
        fileprivate var heldRedirections: HeldRedirections?
        fileprivate var heldShardTransfers: [ShardTransferRequest] = []
        fileprivate var displacement: (count: Int, bytes: Int) = (0, 0)
        fileprivate var nextExpirySearch: NIODeadline = .distantPast
        fileprivate var drops: RecentDrops?
        fileprivate var sink: PageSink?
        fileprivate var replicaAwaitedUntil: NIODeadline = .distantPast

        static var idle: Occasional { Occasional() }

        var isIdle: Bool {
            self.drops == nil && self.onWanted == nil && self.heldRedirections == nil
                && self.heldShardTransfers.isEmpty && self.displacement == (0, 0)
                && self.nextExpirySearch == .distantPast && self.sink == nil && self.replicaAwaitedUntil == .distantPast
        }
    }

    /// Called once if a client of this node asks for the session while it is migrating to another node.
    var onWanted: (() -> Void)? {
        get { self.occasional.onWanted }
        _modify { yield &self.occasional.onWanted }
    }

    /// Set from the arrival of another copy of the session until the two copies are merged.
    var heldRedirections: HeldRedirections? {
        get { self.occasional.heldRedirections }
        _modify { yield &self.occasional.heldRedirections }
    }

    /// Requests for the session that wait because it is busy, for example arriving or merging.
    var heldShardTransfers: [ShardTransferRequest] {
        get { self.occasional.heldShardTransfers }
        _modify { yield &self.occasional.heldShardTransfers }
    }

    /// The number and size of the oldest messages that `QueueFullPolicy.dropOldest` has yet to drop.
    var displacement: (count: Int, bytes: Int) {
        get { self.occasional.displacement }
        _modify { yield &self.occasional.displacement }
    }

    /// When `ExpiredMessages` may search the queue again; `distantFuture` during a search.
    var nextExpirySearch: NIODeadline {
        get { self.occasional.nextExpirySearch }
        _modify { yield &self.occasional.nextExpirySearch }
    }

    /// Receives another node's queue in pages while the session's claim is open.
    var sink: PageSink? {
        get { self.occasional.sink }
        _modify { yield &self.occasional.sink }
    }

    /// Until this time the client's QoS 2 messages wait, because the replica node may not have the session yet.
    var replicaAwaitedUntil: NIODeadline {
        get { self.occasional.replicaAwaitedUntil }
        _modify { yield &self.occasional.replicaAwaitedUntil }
    }

    /// The dropped messages that have yet to be reported.
    var drops: RecentDrops? {
        get { self.occasional.drops }
        _modify { yield &self.occasional.drops }
    }
}

/// The counterpart of `Session.Occasional` for the fields that are transferred with the session.
extension SessionState {
    struct Occasional: MostlyIdle, Sendable {
        fileprivate var suspendedShares: Set<FilterKey> = []
        fileprivate var owedReleases: PacketIDSet = PacketIDSet()
        fileprivate var carriedIdentifiers: PacketIDSet = PacketIDSet()
        fileprivate var offlineDeadlines: OfflineDeadlines?
        fileprivate var importMark: UInt64 = 0
        fileprivate var mergeEpoch: UInt64 = 0

        static var idle: Occasional { Occasional() }

        var isIdle: Bool {
            self.suspendedShares.isEmpty && self.owedReleases.count == 0 && self.offlineDeadlines == nil
                && self.importMark == 0 && self.mergeEpoch == 0 && self.carriedIdentifiers.count == 0
        }
    }

    /// Shared subscriptions without a route, because the client may not read their topics at present.
    var suspendedShares: Set<FilterKey> {
        get { self.occasional.suspendedShares }
        _modify { yield &self.occasional.suspendedShares }
    }

    /// Packet identifiers that a merged copy of the session had in use. Until the client gets PUBREL for one, it would
    /// drop a new message with that identifier as a duplicate.
    var owedReleases: PacketIDSet {
        get { self.occasional.owedReleases }
        _modify { yield &self.occasional.owedReleases }
    }

    /// Packet identifiers that queued QoS 2 messages have kept from another copy of the session, which may have sent
    /// them. Any that remain when the queue is empty become `owedReleases`.
    var carriedIdentifiers: PacketIDSet {
        get { self.occasional.carriedIdentifiers }
        _modify { yield &self.occasional.carriedIdentifiers }
    }

    /// The expiry and will deadlines. Set only while an offline session is being transferred.
    var offlineDeadlines: OfflineDeadlines? {
        get { self.occasional.offlineDeadlines }
        _modify { yield &self.occasional.offlineDeadlines }
    }

    /// See `ImportMark`; 0 for none.
    var importMark: UInt64 {
        get { self.occasional.importMark }
        _modify { yield &self.occasional.importMark }
    }

    /// The epoch at which the client may last have received messages ahead of the queue, from a merged copy or past the
    /// `WillGate`; 0 if never. Queued wills that were superseded by then are not sent.
    var mergeEpoch: UInt64 {
        get { self.occasional.mergeEpoch }
        _modify { yield &self.occasional.mergeEpoch }
    }
}
