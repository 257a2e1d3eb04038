import Protocol

/// Applies a change of the directory to a shard's connections and then its sessions, in slices.
final class DirectorySweep: Sendable {
    private static let stepsMax: Int = 5_000
    /// The cost in steps of compiling a client's rules or ending a session. Skipping a client costs one step.
    private static let stepsPerChange: Int = 20

    private let impact: DirectoryImpact
    private let done: @Sendable () -> Void

    /// - Parameter done: called once for each shard.
    init(impact: DirectoryImpact, done: @escaping @Sendable () -> Void) {
        self.impact = impact
        self.done = done
    }

    func start(on shard: Shard) {
        shard.retainedPublishers.onRulesChanged()
        self.checkConnections(Array(shard.connections.keys)[...], shard)
    }

    private func checkConnections(_ ids: ArraySlice<UInt64>, _ shard: Shard) {
        shard.beginTick()
        var steps: Int = 0
        var rest: ArraySlice<UInt64> = ids
        while steps < Self.stepsMax, let id: UInt64 = rest.popFirst() {
            if let connection: Connection = shard.connections[id] { steps += self.check(connection) }
        }
        guard rest.isEmpty else { return self.resume(on: shard) { [rest] in self.checkConnections(rest, $0) } }
        guard self.impact.affectsPermissions else { return self.done() }
        self.checkSessions(from: 0, shard)
    }

    /// - Returns: the number of steps taken.
    private func check(_ connection: Connection) -> Int {
        // A client that has not sent CONNECT is checked when it does.
        guard connection.isOpen, !connection.isBridgeLink, connection.core.phase != .awaitingConnect else { return 1 }
        let userName: String? = connection.clientAccess?.userName
        let user: UserName? = userName.map { UserName($0) }
        let shared: BrokerShared = connection.shard.shared
        var steps: Int = 1
        if self.impact.deletes(user) {
            connection.revoke(Revocation(.badUserNameOrPassword, "the user was deleted"))
        } else if self.impact.endsOpenAccess, user == nil, connection.isOpenByDefault,
            let reason: String = shared.access.refusalOfOpenAccess
        {
            connection.will = nil
            connection.revoke(Revocation(.notAuthorized, reason))
        } else if self.impact.endsOpenAccess, shared.access.restrictions.lackACL {
            connection.will = nil
            connection.revoke(Revocation(.notAuthorized, AccessControl.missingRestrictions))
        } else if self.impact.affectsPermissions(of: user) {
            steps = Self.stepsPerChange * (1 + (connection.session?.state.subscriptions.count ?? 0))
            let lock: Revocation? = shared.access.directory.lock(clientID: connection.clientID, userName: userName)
            if let lock { connection.revoke(lock) } else { connection.reauthorize() }
        }
        if self.impact.hasBans, connection.isOpen,
            let ban: Revocation = shared.access.directory.ban(
                clientID: connection.clientID,
                userName: userName,
                address: connection.remoteAddress,
                now: shared.wallClock
            )
        {
            connection.revoke(ban)
        }
        return connection.isOpen ? steps : steps + Self.stepsPerChange
    }

    private func checkSessions(from slot: Int, _ shard: Shard) {
        shard.beginTick()
        var deleted: [Session] = []
        let next: Int? = shard.walkSessions(from: slot, stepsMax: Self.stepsMax) { (session: Session) -> Int in
            guard self.impact.affectsPermissions(of: session.state.userName) else { return 0 }
            if session.connection == nil { shard.onRulesChanged(for: session) }
            guard self.impact.deletes(session.state.userName) else {
                Self.discardRevokedWill(of: session, on: shard)
                return 0
            }
            deleted.append(session)
            return Self.stepsPerChange
        }
        for session in deleted { shard.transferSession(Self.deletion(of: session)) }
        guard let next else { return self.done() }
        self.resume(on: shard) { self.checkSessions(from: next, $0) }
    }

    /// Continues after the loop has served its sockets.
    private func resume(on shard: Shard, _ step: @escaping @Sendable (Shard) -> Void) {
        let mailbox: ShardMailbox = shard.shared.mailboxes[shard.index]
        shard.jobScheduler.schedule(for: self) { mailbox.post(.command(step)) }
    }

    /// Ends an offline session whose user was deleted before it was restored, adopted or migrated.
    static func endIfUserIsDeleted(_ session: Session, on shard: Shard) {
        guard shard.shared.access.directory.account(named: session.state.userName?.text)?.isDeleted == true else {
            return
        }
        let request: ShardTransferRequest = Self.deletion(of: session)
        // The request is posted for later, because the caller is still working on the session.
        shard.shared.mailboxes[shard.index].post(.command { $0.transferSession(request) })
    }

    /// A deleted user has no permissions against which a will could be checked, so this cannot wait for the will.
    private static func discardRevokedWill(of session: Session, on shard: Shard) {
        guard let will: StoredWill = session.delayedWill, shard.isRevoked(will, of: session.owner) else { return }
        session.delayedWill = nil
        shard.forgetWill(of: session)
    }

    /// A request that ends the session, and so publishes its will, as soon as the session is not migrating.
    private static func deletion(of session: Session) -> ShardTransferRequest {
        ShardTransferRequest(
            clientID: session.clientID,
            previous: session.location,
            target: session.subscriberID,
            discards: false,
            requester: .application(ClientAction(notice: DisconnectNotice(.notAuthorized), isDeletion: true, done: {})),
            reply: { _ in }
        )
    }
}
