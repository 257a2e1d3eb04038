import Logging
import NIOCore
import Protocol
import Support

/// Authorisation of a connected client.
extension Connection {
    /// The result of checking a message before it is routed.
    enum Permission {
        /// The message is published.
        case passes
        /// The packet is handled again later.
        case waits
        /// The message was refused, or the hook has taken it over.
        case isTaken
    }

    /// Decides what happens to a message from a client that is subject to rules or hooks. Called before the message is
    /// stored or acknowledged.
    func permission(
        for message: MessageView,
        _ packet: PublishedPacket,
        _ session: Session,
        _ access: ClientAccess
    ) -> Permission {
        let hooks = self.hooks(of: access)
        if let hooks, hooks.isRunning {
            hooks.holdBack()
            return .waits
        }
        if access.hasRules {
            let permission = self.authorize(message, packet, access, hooks)
            guard permission == .passes else { return permission }
        }
        var permission = Permission.passes
        if let hooks { permission = hooks.review(message, packet, session) }
        if permission != .waits { access.releaseHeld() }
        self.authorization.onMessageChecked(isHookBusy: hooks?.isBusy == true)
        return permission
    }

    private func authorize(
        _ message: MessageView,
        _ packet: PublishedPacket,
        _ access: ClientAccess,
        _ hooks: HookShell?
    ) -> Permission {
        let ruling = access.ruleDecision(
            topic: message.topic,
            qos: message.qos,
            retain: message.retain,
            now: self.shard.now
        )
        if ruling == .allowed { return .passes }
        if let hooks, hooks.isBusy {
            hooks.holdBack()
            return .waits
        }
        guard ruling == .denied else {
            let kind = TopicCheck.kind(message.qos, message.retain)
            self.authorizeAndHold([TopicCheck(kind: kind, topic: Array(message.topic))], access)
            return .waits
        }
        let isUndecided: Bool = access.isUndecided
        access.releaseHeld()
        self.onDeniedPublish(message.topic, access, isUndecided: isUndecided)
        if isUndecided, self.version != .v5, packet.qos != .atMostOnce {
            // MQTT 3 has no negative acknowledgement. The client retransmits the message when it reconnects.
            self.disconnect(.serverBusy)
        } else {
            self.refuse(packet, .notAuthorized)
        }
        return .isTaken
    }

    /// Counts a denied message. Logs it at most once a minute.
    private func onDeniedPublish(_ topic: UnsafeRawBufferPointer, _ access: ClientAccess, isUndecided: Bool) {
        self.shard.statistics.publishesDenied += 1
        guard self.shard.now.seconds >= access.nextDenialLog else { return }
        access.nextDenialLog = self.shard.now.seconds + 60
        let name: String = String(decoding: topic, as: UTF8.self).logged
        if isUndecided {
            self.log(.warning, "authorizer timed out or is overloaded; not accepting a message to '\(name)'")
        } else {
            self.log(.warning, "client is not authorized to publish to '\(name)'")
        }
    }

    /// Whether a SUBSCRIBE must wait until the authorizer has responded.
    func mustHold(_ subscribe: SubscribeView, _ span: RawSpan, _ bytes: UnsafeRawBufferPointer) -> Bool {
        guard let access = self.clientAccess, access.checksTopics else { return false }
        var filters: [(filter: [UInt8], qos: UInt8)] = []
        var remaining = subscribe.subscriptions
        while let request = remaining.next(in: span) {
            let qos: QoS = min(request.maximumQoS, self.listener.configuration.maximumQoS)
            filters.append((self.mounted([UInt8](bytes[request.filter])), qos.rawValue))
        }
        let checks = access.checks(about: filters)
        guard !checks.isEmpty else { return false }
        self.authorizeAndHold(checks, access)
        return true
    }

    func maySubscribe(to filter: [UInt8], qos: UInt8) -> Bool {
        guard let access = self.clientAccess, access.hasRules else { return true }
        let coverage = access.coverage(of: filter, qos: qos)
        if coverage == .part, let session: Session = self.session { self.authorization.beginFiltering(session) }
        guard coverage == .nothing else { return true }
        self.shard.statistics.subscriptionsDenied += 1
        let text: String = String(decoding: filter, as: UTF8.self).logged
        self.log(.info, "client is not authorized to subscribe to '\(text)'")
        self.shard.events.notify(.subscriptionRefused(filter: text), of: self.clientID)
        return false
    }

    // MARK: Calling the authorizer

    /// Stops reading until the authorizer has responded. Then the current packet is handled again.
    private func authorizeAndHold(_ checks: [TopicCheck], _ access: ClientAccess) {
        guard !access.isAuthorizing else { return }
        access.isAuthorizing = true
        self.inbound.isStalled = true
        self.setReading(false)
        self.queryAuthorizer(checks, access) { connection, _, isComplete in
            access.isAuthorizing = false
            if !isComplete, access.service != nil { return connection.onServiceUnavailable() }
            connection.onAuthorizationResults(access)
        }
    }

    /// Disconnects the client without acknowledging the waiting packet. After a negative acknowledgement, the client
    /// would not retransmit the packet.
    private func onServiceUnavailable() {
        guard self.isOpen else { return }
        guard !self.isEnding else { return self.onClosed() }
        self.log(.warning, "disconnecting client: the authentication service is unavailable")
        self.disconnect(.serverBusy)
        // Resume reading, because closing a socket with unread input would reset the connection.
        self.setReading(true)
    }

    private func onAuthorizationResults(_ access: ClientAccess) {
        guard self.isOpen, self.clientAccess === access else { return }
        self.inbound.isStalled = false
        if self.shard.now < access.endDeadline { self.resume() }
        // If the client has closed the connection, it was kept open only to handle the waiting packets.
        if self.isEnding, !access.isAuthorizing { self.onClosed() }
    }

    /// Calls the authorizer, keeps its decisions in `access`, and passes them to `then` on the loop. A topic that is
    /// not decided in time is denied, and `isComplete` is then false.
    func queryAuthorizer(
        _ checks: [TopicCheck],
        _ access: ClientAccess,
        then: @escaping (Connection, [TopicCheck: Bool], _ isComplete: Bool) -> Void
    ) {
        self.checkTopics(checks, access) { results, isComplete in
            // A denial caused by a timeout applies only to the current packet, so it is not cached.
            access.hold(results, until: self.shard.now + (isComplete ? self.cacheTime(access) : .zero))
            access.isUndecided = !isComplete
            then(self, results, isComplete)
        }
    }

    func cacheTime(_ access: ClientAccess) -> TimeAmount {
        access.topicAuthorization().cacheTime(
            authorizerSeconds: self.shard.shared.access.configuration.decisionCache.settingSeconds
        )
    }

    /// Like `queryAuthorizer`, but keeps no decisions, so the client's packets need not wait for it.
    func checkTopics(
        _ checks: [TopicCheck],
        _ access: ClientAccess,
        then: @escaping ([TopicCheck: Bool], _ isComplete: Bool) -> Void
    ) {
        let results = AuthorizationResults()
        let bound = NIOLoopBound((shard: self.shard, then: then), eventLoop: self.shard.eventLoop)
        let topicAuthorization: TopicAuthorization = access.topicAuthorization(
            isSparkplugAware: self.delivery.isSparkplugAware
        )
        _ = self.shard.shared.access.checks.decide(
            for: self.remote.origin,
            on: self.shard.eventLoop,
            // The limit applies only if there is an authorizer. Requests to the service are queued instead, because
            // refusing them would disconnect clients when many publish at once.
            isLimited: access.authorizer != nil,
            busy: false,
            late: { false },
            work: { await topicAuthorization.query(checks, into: results) },
            then: { isComplete in
                bound.value.shard.beginTick()
                bound.value.then(Dictionary(checks.map { ($0, results[$0]) }) { first, _ in first }, isComplete)
            }
        )
    }

    // MARK: After changes

    /// Checks the client's certificate, credentials and rules again, after the access files or the directory have
    /// changed.
    func reauthorize() {
        self.checkRevocation()
        guard self.isOpen, let access = self.clientAccess else { return }
        let control = self.shard.shared.access
        guard control.isInForce(access.identity, userName: access.userName, passwords: self.passwordFile) else {
            if self.core.phase == .connected {
                self.endForAccess(.notAuthorized, "its credentials are no longer valid")
            } else {
                self.refuse(.notAuthorized, "client refused: its credentials are no longer valid")
            }
            return
        }
        let rules = control.rules(
            clientID: access.clientID,
            userName: access.userName,
            grant: access.grant,
            acl: self.aclFile,
            credential: access.identity.credential
        )
        guard rules != access.rules else { return }
        self.login?.hasNewRules = true
        access.update(identity: access.identity, grant: access.grant, expiry: access.expiry, rules: rules)
        self.reauthorizeTopics()
    }

}

extension Shard {
    /// How many clients and filters are checked in one batch. A check is slow, as each filter is compared with all
    /// rules.
    private static let reauthorizedPerTick = 500

    /// Checks all clients again, in batches, after the access files have been reloaded.
    func reauthorizeClients() {
        self.retainedPublishers.onRulesChanged()
        for case let session? in self.sessions.slots where session.connection == nil {
            self.onRulesChanged(for: session)
        }
        self.reauthorize(Array(self.connections.keys)[...])
    }

    private func reauthorize(_ ids: ArraySlice<UInt64>) {
        self.beginTick()
        var count = 0
        var rest = ids
        while count < Self.reauthorizedPerTick, let id = rest.popFirst() {
            guard let connection = self.connections[id] else { continue }
            count += 1 + (connection.session?.state.subscriptions.count ?? 0)
            connection.reauthorize()
        }
        guard !rest.isEmpty else { return }
        self.shared.mailboxes[self.index].post(.command { [rest] in $0.reauthorize(rest) })
    }
}
