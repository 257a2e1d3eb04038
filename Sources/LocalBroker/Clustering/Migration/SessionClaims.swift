package import NIOCore
package import Protocol
import Synchronization

/// Fetches the sessions of this broker's clients from other nodes.
package protocol SessionClaims: Sendable {
    /// Starts a claim for a client that has connected. Called on any loop. `Broker.finish` must follow within a bounded
    /// time, on the link loop.
    func claim(_ claim: SessionClaim)
}

/// A request to other nodes for any session that they have for a client.
package struct SessionClaim: Sendable {
    package let clientID: String
    package let userName: String?
    /// Distinguishes the user from deleted users of the same name; nil if this node has no directory users.
    package let deletionStamp: Int64?
    /// The client has set Clean Start, so its existing session must be discarded. [MQTT-3.1.2-4]
    package let discards: Bool
    /// Orders competing claims for one session. A client's claim has a higher epoch than any that this node has seen.
    package let epoch: UInt64
    /// The slot in which the session continues, and the filters whose routes must not be moved to that slot.
    let target: SubscriberID
    let filters: Set<FilterKey>
    /// The stored states from which the session in the `target` slot descends.
    var lineage: [SessionHome] = []
    /// The connection that waits for the session, on the target's shard.
    var connection: NIOLoopBound<Connection>?
    /// The client has no session here yet.
    package let isNew: Bool
    /// Called on the target's shard.
    let reply: @Sendable (Shard, ClaimReply) -> Void
}

/// The action to take when another node has a session for the same client.
package enum MergeDecision: Sendable {
    /// The local session is newer: claim the other one and merge it.
    case claim(SessionClaim)
    /// The local session is busy, as in a migration or another merge: try again soon.
    case later
    /// The local session is older: report it to the other node, which may not know of it.
    case older(HeldSession)
}

/// The result of a claim.
struct ClaimReply: Sendable {
    /// The sessions that came from other nodes, the newest first.
    var states: [SessionState] = []
    /// Why the client is refused; nil if it may connect.
    var refusal: ReasonCode?
    /// To be called when the sessions are stored here.
    var onTaken: @Sendable () -> Void = {}
}

/// The result of fencing a session that another node claims.
package enum FenceOutcome {
    /// This node has no session to transfer, and any connection of the client has been closed.
    case none
    /// The caller must try again soon. Either the client has also connected here and this node is claiming the session
    /// itself, or this node has yet to apply the deletion of the session's user.
    case claiming
    /// The session belongs to another user.
    case notAuthorized
    /// The session is ready to migrate, and any connection of the client has been closed.
    case held(DepartingSession)
}

/// Migrating sessions between nodes. For the link loop only, unless a method says otherwise.
extension Broker {
    /// Makes connecting clients wait until `claims` has fetched their sessions. Safe on any loop.
    package func setSessionClaims(_ claims: any SessionClaims) {
        self.shared.sessionClaims.withLock { $0 = claims }
    }

    /// Makes the broker claim sessions even while it has no peers. Safe on any loop.
    package func claimWithoutPeers() {
        self.shared.alwaysClaims.store(true, ordering: .relaxed)
    }

    /// Ensures that this node's later claims have higher epochs than a peer's.
    package func observeEpoch(_ epoch: UInt64) {
        self.shared.observe(epoch: epoch)
    }

    /// All sessions that are on this node or are being claimed by it. Safe on any loop.
    ///
    /// - Returns: a future on the link loop. It fails only if a loop is shut down.
    package func heldSessions() -> EventLoopFuture<[HeldSession]> {
        let parts = self.shards.map { shard in shard.eventLoop.submit { shard.value.migration.heldSessions } }
        return EventLoopFuture.whenAllSucceed(parts, on: self.linkLoop).map { $0.flatMap(\.self) }
    }

    /// The number of sessions on this node, including those that are migrating. Safe on any thread.
    package var sessionCount: Int { self.shared.directory.count }

    /// The `StableHash` of the client ID of each session that `sessionCount` counts. Safe on any thread.
    package var clientHashes: [UInt64] { self.shared.directory.clientHashes }

    /// Whether the client has a session on this node, including one that is migrating. Safe on any thread.
    package func hasSession(of clientID: String) -> Bool {
        self.shared.directory.location(of: ClientID(text: clientID)) != nil
    }

    /// The sessions of offline clients. Safe on any loop.
    package func offlineSessions() async -> [OfferedSession] {
        var all: [OfferedSession] = []
        for shard in self.shards {
            // This fails only if the loop is shut down, and its sessions with it.
            all += (try? await shard.eventLoop.submit { shard.value.migration.offlineSessions }.get()) ?? []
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

    /// Creates an empty session to receive one that another node offers.
    ///
    /// - Parameter done: called on the link loop with the claim to send; nil if the client has a session here.
    package func adopt(_ session: OfferedSession, done: @escaping @Sendable (SessionClaim?) -> Void) {
        let link = self.shared.mailboxes[Shard.linkShard]
        // Any shard can hold an offline session, so they are spread evenly.
        let hash: UInt64 = ClientID(text: session.clientID).withBytes { StableHash.hash($0) }
        self.shared.mailboxes[Int(hash % UInt64(self.shards.count))].post(
            .command { shard in
                let claim = shard.migration.adopt(session)
                link.post(.command { _ in done(claim) })
            }
        )
    }

    /// Compares a peer's session with the local session of the same client. The node with the newer one claims the
    /// other and merges it.
    ///
    /// - Parameter done: called on the link loop, but not if the client has no session here.
    package func merge(
        _ other: HeldSession,
        isNewer: @escaping @Sendable (_ epoch: UInt64) -> Bool,
        done: @escaping @Sendable (MergeDecision) -> Void
    ) {
        let clientID = ClientID(text: other.clientID)
        guard let location = self.shared.directory.location(of: clientID) else { return }
        let link = self.shared.mailboxes[Shard.linkShard]
        self.shared.mailboxes[location.shard].post(
            .command { shard in
                let decision = shard.migration.mergeDecision(
                    clientID,
                    location,
                    otherEpoch: other.epoch,
                    isNewer: isNewer
                )
                link.post(.command { _ in done(decision) })
            }
        )
    }

    /// Closes the connection of a client whose session another node claims, and moves the session to the link loop.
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
        if let deletionStamp, self.shared.directory.location(of: ClientID(text: clientID)) != nil,
            let directory: DirectoryAccess = self.linkShard.offlineAccess?.directory,
            let applied: Int64 = directory.appliedStamp(of: userName)
        {
            // One of the two nodes has yet to apply a user's deletion. If this node is behind, its session is about to
            // end.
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

    /// Discards a promoted replica's copy of a session that had migrated to another node before the primary failed.
    package func discardMigrated(clientID: String, userName: String?) {
        // A `ResidualQueue` has messages that did not migrate with the session, so it must be merged instead.
        guard !self.shared.reconciliation.loadedResidualQueues.withLock({ $0.contains(clientID) }) else { return }
        let userName = userName.map { UserName($0) }
        self.linkShard.migration.fence(ClientID(text: clientID), userName, discards: true, by: .earlier) { _ in }
    }

    /// Creates a session with the subscriptions of one that is migrating here.
    ///
    /// - Parameters:
    ///   - subscriptions: the bytes of `DepartingSession.subscriptions`.
    ///   - published: called on any loop, once publishers see the routes and the observer has been notified of them.
    /// - Returns: nil if the subscriptions are malformed.
    package func receive(
        clientID: String,
        subscriptions: ByteBuffer,
        published: @escaping @Sendable () -> Void
    ) -> ArrivingSession? {
        self.linkShard.migration.receive(ClientID(text: clientID), subscriptions, published)
    }

    /// Calls `done` on the link loop once every message that was matched against older routes has reached the links,
    /// the link loop's sessions or its fan-out queue.
    package func whenRoutesQuiesced(_ done: @escaping () -> Void) {
        let bound = NIOLoopBound(done, eventLoop: self.linkLoop)
        let mailbox = self.shared.mailboxes[Shard.linkShard]
        self.shared.routes.apply([], quiesced: { mailbox.post(.command { _ in bound.value() }) })
    }

    /// Completes a claim. The client is either connected with the sessions that have arrived, or refused.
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

    // MARK: Lagging peers

    /// Makes the session refuse the messages of lagging peers until `acceptFrom`, and accept those of all other nodes.
    /// Call it before `finish`.
    ///
    /// - Parameters:
    ///   - migration: the number of the claim.
    ///   - arrived: the session that has arrived. It continues to queue messages until `finish`.
    package func exclude(
        _ nodes: Set<String>,
        of claim: SessionClaim,
        migration: UInt64,
        until arrived: ArrivingSession
    ) {
        self.shared.laggingPeers.open(migration, nodes: nodes, places: [arrived.session.subscriberID, claim.target])
        arrived.session.cutover?.takesUnmarkedAfter = self.linkShard.delivery.lastFanOut
    }

    /// Calls `done` on the link loop, after the messages of earlier `addResidual` calls have been posted to their
    /// sessions' shards. They arrive there before any message that is published later.
    package func afterAdded(_ done: @escaping @Sendable () -> Void) {
        self.shared.mailboxes[Shard.linkShard].post(.command { _ in done() })
    }

    /// Makes the migrated session accept a lagging peer's messages from now on.
    package func acceptFrom(_ node: String, migration: UInt64) {
        self.shared.laggingPeers.close(migration, node)
    }

    /// Stops tracking a migration whose session will get no further residual messages.
    package func forgetMigration(_ migration: UInt64) {
        // The session's shard may not have processed the last residual messages yet, so the migration is ended by a
        // command that follows them in the shard's mailbox.
        guard let place = self.shared.laggingPeers.place(of: migration) else {
            return self.shared.laggingPeers.end(migration)
        }
        self.shared.mailboxes[Int(place.shard)].post(
            .command { _ in
                guard self.shared.laggingPeers.place(of: migration) == place else {
                    return self.forgetMigration(migration)
                }
                self.shared.laggingPeers.end(migration)
            }
        )
    }

    /// Adds residual messages to a session: those that lagging peers sent to the source of its migration.
    ///
    /// - Parameters:
    ///   - image: the result of `DepartingSession.takeResidual`.
    ///   - shift: how far this node's clock for message expiry is ahead of the source's.
    ///   - done: called later on the link loop, with whether the source may delete its copy of the messages.
    /// - Returns: false if the image is malformed.
    package func addResidual(
        _ image: ByteBuffer,
        migration: UInt64,
        clientID: String,
        shift: Int64 = 0,
        done: (@Sendable (Bool) -> Void)? = nil
    ) -> Bool {
        guard let residual = SessionImage.decodeMessages(image, shift: shift) else {
            self.reportResidual(isStored: false, to: done)
            return false
        }
        let client: ClientID = ClientID(text: clientID)
        if residual.isEmpty {
            self.reportResidual(isStored: true, to: done)
        } else if self.shared.laggingPeers.place(of: migration) == nil,
            self.shared.directory.location(of: client) == nil
        {
            self.linkShard.beginTick()
            self.linkShard.delivery.redirect(residual, of: client)
            self.reportResidual(isStored: false, to: done)
        } else {
            self.add(residual, migration, client, tries: Self.placesMax, done)
        }
        return true
    }

    /// How many times `add` follows a session that keeps changing shards.
    private static let placesMax = 16

    /// Posts residual messages to the session's shard, and retries if the session has moved. Safe on any loop.
    private func add(
        _ residual: SessionQueue,
        _ migration: UInt64,
        _ clientID: ClientID,
        tries: Int,
        _ done: (@Sendable (Bool) -> Void)?
    ) {
        let place = self.shared.laggingPeers.place(of: migration)
        // `laggingPeers` knows the slot only of sessions that are registered there. Look up any other session by client
        // ID. A registered session without a slot has ended, so it is not looked up.
        let location =
            self.shared.laggingPeers.has(migration) ? nil : self.shared.directory.location(of: clientID)?.shard
        guard tries > 0, let shard = place.map({ Int($0.shard) }) ?? location else {
            return self.reportResidual(isStored: false, to: done)
        }
        self.shared.mailboxes[shard].post(
            .command { shard in
                guard let session = shard.migration.add(residual, ofMigration: migration, clientID, at: place) else {
                    return self.add(residual, migration, clientID, tries: tries - 1, done)
                }
                guard done != nil else { return }
                shard.migration.confirmResidual(in: session) { self.reportResidual(isStored: $0, to: done) }
            }
        )
    }

    /// Safe on any loop.
    private func reportResidual(isStored: Bool, to done: (@Sendable (Bool) -> Void)?) {
        guard let done else { return }
        self.shared.mailboxes[Shard.linkShard].post(.command { _ in done(isStored) })
    }
}
