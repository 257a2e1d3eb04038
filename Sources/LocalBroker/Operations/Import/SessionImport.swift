import NIOCore
import Protocol

/// Puts one imported session into its shard. Confined to the shard's event loop.
struct SessionImport {
    let shard: Shard
    let imported: ImportedSession
    /// Nil if the client had no session when the shard was chosen.
    let location: SessionShardMap.Location?
    let mode: ImportMode
    let epoch: UInt64

    private var clientID: ClientID { ClientID(text: self.imported.clientID) }
    private var userName: UserName? { self.imported.userName.map { UserName($0) } }

    /// The existing session, unless it is being migrated or merged.
    private var existing: Session? {
        guard let location, let session: Session = self.shard.sessions.find(self.clientID, location),
            session.lifecycle.isSettled
        else { return nil }
        return session
    }

    // MARK: Clients

    func apply(_ state: SessionState, done: @escaping (ImportOutcome) -> Void) {
        guard self.location != nil else {
            return done(self.mode.isDryRun || self.create(state) != nil ? .imported : .exists)
        }
        guard let session: Session = self.existing, session.connection == nil, session.jobsInTransit == nil,
            session.state.occasional.importMark != state.occasional.importMark,
            session.state.occasional.importMark != 0 || self.mode.isAuthoritative
        else { return done(.exists) }
        guard !self.mode.isDryRun else { return done(.imported) }
        // During the merge, a connecting client waits.
        session.lifecycle.beginMerge()
        self.shard.tails.readAll(of: session) {
            guard session.phase == .present else {
                self.shard.retire(session, []) { session in
                    session.lifecycle.endMerge()
                    self.shard.forget(session)
                }
                return done(.refused("its previous session has just expired"))
            }
            session.lifecycle.endMerge()
            self.replace(session, with: state)
            done(.imported)
        }
    }

    /// - Returns: nil if the client has connected meanwhile.
    private func create(_ state: SessionState) -> Session? {
        let directory: SessionShardMap = self.shard.shared.directory
        guard let location = directory.claimFree(self.clientID, shard: self.shard.index, userName: self.userName) else {
            return nil
        }
        let session: Session = self.shard.makeSession(self.clientID, location: location, SessionLifecycle(.arriving))
        self.install(state, in: session)
        return session
    }

    /// Replaces a session's state. Messages that this broker has acknowledged are kept, after the imported ones.
    private func replace(_ session: Session, with state: SessionState) {
        var kept = SessionQueue()
        session.state.queue.forEachUnfinished { entry, record in
            guard entry.qos != .atMostOnce, entry.state != .awaitingComplete,
                let message: MessageView = MessageRecord.read(record), !message.id.isImported
            else { return }
            var options: SendOptions = entry.options
            options.share = 0
            kept.append(message, options)
        }
        session.delayedWill = nil
        session.timers.publishWill(at: .distantFuture)
        session.timers.end(at: .distantFuture)
        self.shard.forgetWill(of: session)
        self.shard.forgetStored(session, hasEnded: false)
        session.state.queue = kept
        self.shard.shared.directory.setUser(self.userName, of: session.clientID, location: session.location)
        self.install(state, in: session)
    }

    /// Stores the whole session in one transaction, as if another node had migrated it here.
    private func install(_ state: SessionState, in session: Session) {
        let removals: [RouteOperation] = session.state.subscriptions.keys.filter { state.subscriptions[$0] == nil }
            .map { .unsubscribe(filter: $0.bytes, session.subscriberID) }
        session.state.subscriptions = state.subscriptions
        session.state.shares = state.shares
        self.shard.shared.routes.apply(self.shard.routes(ofOffline: session) + removals)
        self.shard.migration.onAdopted(session, self.userName, epoch: self.epoch, ClaimReply(states: [state]))
        session.lacksEarlier(self.shard.shared)
    }

    // MARK: Bridges

    /// Appends to a bridge's queue the messages that follow the last message of any earlier import.
    func appendBacklog() -> ImportOutcome {
        let name = String(self.imported.clientID.dropFirst(BridgeSession.prefix.count))
        guard let policy: BridgeSessionPolicy = self.shard.shared.bridges.policy(of: name) else {
            return .refused("this node has no such bridge")
        }
        let all: [ImportedSession.Delivery] = self.imported.deliveries
        let mark: UInt64? = self.existing?.state.occasional.importMark
        let first: Int = all.lastIndex { ImportMark.of($0) == mark }.map { $0 + 1 } ?? 0
        guard first < all.count || self.location == nil else { return .exists }
        let messages: SessionQueue
        do throws(BrokerRefusal) {
            messages = try SessionQueue(importing: all[first...].map(self.forwardable), self.shard.shared)
            let limit: Int =
                policy.queueBytes ?? self.shard.shared.storage?.space?.queueBytesMax(isConnected: false) ?? 0
            guard messages.byteCount + (self.existing?.state.queue.byteCount ?? 0) <= limit else {
                throw .exceeds("the bridge's queue-size")
            }
        } catch {
            return .refused(error.text)
        }
        guard !self.mode.isDryRun else { return .appended(all.count - first) }
        guard let session: Session = self.existing ?? self.create(self.emptyBridgeState) else {
            return .refused("the bridge is restarting")
        }
        self.shard.tails.appendAndStore(messages, to: session)
        session.state.occasional.importMark = all.last.map { ImportMark.of($0) } ?? 0
        self.shard.provisional.storeMark(of: session)
        session.connection?.pump()
        return .appended(all.count - first)
    }

    /// The state of a new bridge session. It has no subscriptions, because the bridge subscribes when it starts.
    private var emptyBridgeState: SessionState {
        var state = SessionState()
        state.expirySeconds = .max
        state.occasional.offlineDeadlines = OfflineDeadlines(endsAt: nil, will: nil, willDueAt: 0)
        for packetID in self.imported.receivedPacketIDs { _ = state.received.insert(packetID) }
        return state
    }

    /// Adapts a delivery for a bridge's queue. A bridge queues nothing at QoS 0, and its backlog must not replace a
    /// retained message that a client has published here.
    private func forwardable(_ delivery: ImportedSession.Delivery) -> ImportedSession.Delivery {
        var message: Message = delivery.message
        message.qos = max(message.qos, .atLeastOnce)
        // The pointer does not leave the closure.
        if message.retain, !self.mode.isAuthoritative,
            Array(message.topic.utf8).withUnsafeBytes({ self.shard.shared.retained.entry(topic: $0)?.isImported })
                == false
        {
            message.retain = false
        }
        return ImportedSession.Delivery(message)
    }
}
