package import NIOCore
package import Protocol
import Synchronization

/// Fetches the sessions that this broker's clients have at other nodes.
package protocol SessionClaims: Sendable {
    /// A client has connected. Called on any loop. `Broker.finish` must follow within a bounded time, on the link loop.
    func claim(_ claim: SessionClaim)
}

/// A connected client's request for what other nodes have of its session.
package struct SessionClaim: Sendable {
    package let clientID: String
    package let userName: String?
    /// Distinguishes the user from deleted users of the same name; nil if this node has no directory users.
    package let deletionStamp: Int64?
    /// The client starts anew, so its old session is to be discarded. [MQTT-3.1.2-4]
    package let discards: Bool
    /// Orders the claims to one session: higher than every epoch that this node has seen.
    package let epoch: UInt64
    /// The slot in which the session continues, and the filters that have routes to it already.
    let target: SubscriberID
    let filters: Set<FilterKey>
    /// The stored states that the session in that slot descends from.
    var lineage: [SessionHome] = []
    /// The connection that waits for the session, on the target's shard.
    var connection: NIOLoopBound<Connection>?
    /// The client has no session here yet.
    package let isNew: Bool
    /// Called on the target's shard.
    let reply: @Sendable (Shard, ClaimReply) -> Void
}

/// What to do if another node has a session of the same client.
package enum Union: Sendable {
    /// The one here is newer: claim the other.
    case claim(SessionClaim)
    /// The one here is being moved: ask again soon.
    case later
    /// The one here is older: tell the other node, which may not know of it.
    case older(HeldSession)
}

/// What became of a claim.
struct ClaimReply: Sendable {
    /// The sessions that came from other nodes, the newest first.
    var states: [SessionState] = []
    /// Why the client is refused; nil if it may connect.
    var refusal: ReasonCode?
    /// To be called when the sessions are stored here.
    var onTaken: @Sendable () -> Void = {}
}

/// What this node has of a session that another one claims.
package enum FenceOutcome {
    /// No session is here, and the client is not connected any more.
    case none
    /// The client has connected here as well, and this node claims the session or is about to; or this node has yet to
    /// apply the deletion of the session's user. Ask again soon.
    case claiming
    /// The session belongs to another user.
    case notAuthorized
    /// The session is here, and the client is not connected any more.
    case held(DepartingSession)
}

/// Moving sessions between nodes. For the link loop only, unless a method says otherwise.
extension Broker {
    /// Has connecting clients wait for the sessions that `claims` fetches. Safe on any loop.
    package func setSessionClaims(_ claims: any SessionClaims) {
        self.shared.sessionClaims.withLock { $0 = claims }
    }

    /// Has clients' sessions claimed also while there are no peers. Safe on any loop.
    package func claimWithoutPeers() {
        self.shared.alwaysClaims.store(true, ordering: .relaxed)
    }

    /// Has this node's next claims be higher than a peer's.
    package func observeEpoch(_ epoch: UInt64) {
        self.shared.observe(epoch: epoch)
    }

    /// All sessions that are here or about to be. Safe on any loop.
    ///
    /// - Returns: a future on the link loop. It fails only if a loop is shut down.
    package func heldSessions() -> EventLoopFuture<[HeldSession]> {
        let parts = self.shards.map { shard in shard.eventLoop.submit { shard.value.migration.heldSessions } }
        return EventLoopFuture.whenAllSucceed(parts, on: self.linkLoop).map { $0.flatMap(\.self) }
    }

    /// Sessions that are here, or on their way here or away. Safe on any thread.
    package var sessionCount: Int { self.shared.directory.count }

    /// The `StableHash` of their client identifiers. Safe on any thread.
    package var clientHashes: [UInt64] { self.shared.directory.clientHashes }

    /// Whether the client's session is one of those. Safe on any thread.
    package func hasSession(of clientID: String) -> Bool {
        self.shared.directory.owner(of: ClientID(text: clientID)) != nil
    }

    /// The sessions of clients that are not connected. Safe on any loop.
    package func sessionsAway() async -> [OfferedSession] {
        var all: [OfferedSession] = []
        for shard in self.shards {
            // This fails only if the loop is shut down, and its sessions with it.
            all += (try? await shard.eventLoop.submit { shard.value.migration.sessionsAway }.get()) ?? []
        }
        return all
    }

    package func persistentSessionCount() async -> Int {
        var count = 0
        for shard in self.shards {
            let own = shard.eventLoop.submit { shard.value.sessions.values.count { $0.state.expirySeconds > 0 } }
            // This fails only if the loop is shut down, and its sessions with it.
            count += (try? await own.get()) ?? 0
        }
        return count
    }

    /// Makes an empty session for one that another node gives away.
    ///
    /// - Parameter done: called on the link loop with the claim to make; nil if the client has a session here.
    package func adopt(_ session: OfferedSession, done: @escaping @Sendable (SessionClaim?) -> Void) {
        let link = self.shared.mailboxes[Shard.linkShard]
        // Spread them over the shards: it does not matter which one has a session before its client comes.
        let hash: UInt64 = ClientID(text: session.clientID).withBytes { StableHash.hash($0) }
        self.shared.mailboxes[Int(hash % UInt64(self.shards.count))].post(
            .command { shard in
                let claim = shard.migration.adopt(session)
                link.post(.command { _ in done(claim) })
            }
        )
    }

    /// Another node has a session of a client as well. Finds out which is newer, and so which node has to claim the
    /// other's.
    ///
    /// - Parameter done: called on the link loop, but not if the client has no session here.
    package func unite(
        _ other: HeldSession,
        isNewer: @escaping @Sendable (_ epoch: UInt64) -> Bool,
        done: @escaping @Sendable (Union) -> Void
    ) {
        let clientID = ClientID(text: other.clientID)
        guard let owner = self.shared.directory.owner(of: clientID) else { return }
        let link = self.shared.mailboxes[Shard.linkShard]
        self.shared.mailboxes[owner.shard].post(
            .command { shard in
                let union = shard.migration.union(clientID, owner, otherEpoch: other.epoch, isNewer: isNewer)
                link.post(.command { _ in done(union) })
            }
        )
    }

    /// Ends the connection of a client that has connected to another node, and brings its session to the link loop.
    package func fence(
        clientID: String,
        userName: String?,
        deletionStamp: Int64? = nil,
        discards: Bool,
        by node: String,
        isTransfer: Bool = false,
        done: @escaping (FenceOutcome) -> Void
    ) {
        let userName = userName.map { UserName($0) }
        if let deletionStamp, self.shared.directory.owner(of: ClientID(text: clientID)) != nil,
            let directory: DirectoryAccess = self.linkShard.offlineAccess?.directory,
            let applied: Int64 = directory.appliedStamp(of: userName)
        {
            // One of the two nodes has yet to apply a deletion. If it is this one, its session is about to end.
            if deletionStamp > applied { return done(.claiming) }
            let latest: Int64 = directory.account(named: userName?.text)?.deletionStamp ?? applied
            if deletionStamp < latest { return done(.notAuthorized) }
        }
        self.linkShard.migration.fence(
            ClientID(text: clientID),
            userName,
            discards: discards,
            by: .node(node),
            isTransfer: isTransfer,
            done
        )
    }

    /// Ends a stand-in's copy of a session that had moved to another node before the owner died.
    package func discardMoved(clientID: String, userName: String?) {
        // A remnant has messages that did not move with the session, so it must be merged.
        guard !self.shared.reconciliation.loadedRemnants.withLock({ $0.contains(clientID) }) else { return }
        let userName = userName.map { UserName($0) }
        self.linkShard.migration.fence(ClientID(text: clientID), userName, discards: true, by: .earlier) { _ in }
    }

    /// Makes a session for one that arrives from another node, with the same subscriptions.
    ///
    /// - Parameters:
    ///   - subscriptions: as `DepartingSession.subscriptions` has them.
    ///   - published: called on any loop, when publishers see the routes and the observer has been told of them.
    /// - Returns: nil if they cannot be read.
    package func receive(
        clientID: String,
        subscriptions: ByteBuffer,
        published: @escaping @Sendable () -> Void
    ) -> ArrivingSession? {
        self.linkShard.migration.receive(ClientID(text: clientID), subscriptions, published)
    }

    /// Calls `done` on the link loop when no message is left that was published without the present routes: all such
    /// messages have come to the links and to the link loop's sessions, or are in its fan-out queue.
    package func whenRoutesQuiesced(_ done: @escaping () -> Void) {
        let bound = NIOLoopBound(done, eventLoop: self.linkLoop)
        let mailbox = self.shared.mailboxes[Shard.linkShard]
        self.shared.routes.apply([], quiesced: { mailbox.post(.command { _ in bound.value() }) })
    }

    /// Ends a claim: the client is connected with the sessions that have arrived, or refused.
    ///
    /// - Parameter onTaken: called on any loop, when the arrived sessions are stored.
    package func finish(
        _ claim: SessionClaim,
        arrived: [ArrivingSession],
        refusal: ReasonCode?,
        onTaken: @escaping @Sendable () -> Void
    ) {
        self.linkShard.migration.finish(claim, arrived[...], ClaimReply(refusal: refusal, onTaken: onTaken))
    }

    // MARK: Stragglers

    /// Before `finish`: has the session refuse messages of some nodes until `takeFrom`, and take those of all others.
    ///
    /// - Parameters:
    ///   - move: the number of the claim.
    ///   - arrived: the session as it has arrived. It still queues messages until `finish`.
    package func leaveOut(_ nodes: Set<String>, of claim: SessionClaim, move: UInt64, until arrived: ArrivingSession) {
        self.shared.stragglers.open(move, nodes: nodes, places: [arrived.session.subscriberID, claim.target])
        arrived.session.crossing?.takesUnmarkedAfter = self.linkShard.delivery.lastFanOut
    }

    /// Calls `done` on the link loop when the messages added before are on their way to their sessions' shards. They
    /// get there before anything that is published later.
    package func afterAdded(_ done: @escaping @Sendable () -> Void) {
        self.shared.mailboxes[Shard.linkShard].post(.command { _ in done() })
    }

    /// The session takes a node's messages from now on.
    package func takeFrom(_ node: String, move: UInt64) {
        self.shared.stragglers.close(move, node)
    }

    /// Nothing more will be added to the session of a move.
    package func forgetMove(_ move: UInt64) {
        // Its shard may not have taken in the last messages yet, so this goes there behind them.
        guard let place = self.shared.stragglers.place(of: move) else { return self.shared.stragglers.end(move) }
        self.shared.mailboxes[Int(place.shard)].post(
            .command { _ in
                guard self.shared.stragglers.place(of: move) == place else { return self.forgetMove(move) }
                self.shared.stragglers.end(move)
            }
        )
    }

    /// Adds messages to a session that stragglers have sent to its old owner.
    ///
    /// - Parameters:
    ///   - image: as `DepartingSession.takeRest` makes it.
    ///   - shift: how far this node's clock for message expiry is ahead of the old owner's.
    ///   - done: called later on the link loop, with whether the old owner may delete its copy of the messages.
    /// - Returns: false if it cannot be read.
    package func addRest(
        _ image: ByteBuffer,
        move: UInt64,
        clientID: String,
        shift: Int64 = 0,
        done: (@Sendable (Bool) -> Void)? = nil
    ) -> Bool {
        guard let rest = SessionImage.decodeMessages(image, shift: shift) else {
            self.reportRest(isStored: false, to: done)
            return false
        }
        let client: ClientID = ClientID(text: clientID)
        if rest.isEmpty {
            self.reportRest(isStored: true, to: done)
        } else if self.shared.stragglers.place(of: move) == nil,
            self.shared.directory.owner(of: client) == nil
        {
            self.linkShard.beginTick()
            self.linkShard.delivery.redirect(rest, of: client)
            self.reportRest(isStored: false, to: done)
        } else {
            self.add(rest, move, client, tries: Self.placesMax, done)
        }
        return true
    }

    /// How often a session may change its shard while it is looked for.
    private static let placesMax = 16

    /// On any loop.
    private func add(
        _ rest: OutboundLog,
        _ move: UInt64,
        _ clientID: ClientID,
        tries: Int,
        _ done: (@Sendable (Bool) -> Void)?
    ) {
        let place = self.shared.stragglers.place(of: move)
        // Only sessions that refuse stragglers are tracked. Others are found by their client, unless they have ended.
        let owner = self.shared.stragglers.has(move) ? nil : self.shared.directory.owner(of: clientID)?.shard
        guard tries > 0, let shard = place.map({ Int($0.shard) }) ?? owner else {
            return self.reportRest(isStored: false, to: done)
        }
        self.shared.mailboxes[shard].post(
            .command { shard in
                guard let session = shard.migration.add(rest, ofMove: move, clientID, at: place) else {
                    return self.add(rest, move, clientID, tries: tries - 1, done)
                }
                guard done != nil else { return }
                shard.migration.confirmRest(in: session) { self.reportRest(isStored: $0, to: done) }
            }
        )
    }

    /// On any loop.
    private func reportRest(isStored: Bool, to done: (@Sendable (Bool) -> Void)?) {
        guard let done else { return }
        self.shared.mailboxes[Shard.linkShard].post(.command { _ in done(isStored) })
    }
}
