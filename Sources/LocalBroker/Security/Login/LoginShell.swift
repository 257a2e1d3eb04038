import Logging
import NIOCore
import Protocol
import Support
import Synchronization

/// Carries out the steps of a `Login`, and re-authenticates a connected client.
struct LoginShell {
    let connection: Connection

    private var shard: Shard { self.connection.shard }

    private var access: AccessControl { self.shard.shared.access }

    func perform(_ step: Login.Step) {
        guard self.connection.isOpen, let login: Login = self.connection.login else { return }
        self.shard.beginTick()
        switch step {
        case .challenge(let method, let data):
            self.sendAuth(.continueAuthentication, method, data)
            self.connection.core.onChallenge()
            self.connection.resume()
        case .refuse(let reason, let text, let level, nil): self.connection.refuse(reason, text, level)
        case .refuse(let reason, let text, _, let explanation?): self.explain(reason, text, explanation)
        case .accept(let client, let identity, let method):
            self.onAccepted(client, identity, method, login.request.clientID)
        }
    }

    /// Refuses an MQTT 5 client with as much of an explanation as fits its maximum packet size. [MQTT-3.2.2-19]
    private func explain(_ reason: ReasonCode, _ text: String, _ explanation: RefusalExplanation) {
        for part in explanation.parts(for: reason) {
            var connAck = ConnAck(sessionPresent: false, reason: reason)
            connAck.properties.reasonString = part.text
            connAck.properties.serverReference = part.server
            var bytes = ByteBuffer()
            // This throws if the application's text is not a valid MQTT string.
            guard (try? Packet.connAck(connAck).encode(into: &bytes, version: .v5)) != nil,
                bytes.readableBytes <= self.connection.maximumPacketSize
            else { continue }
            self.shard.statistics.connectionsRefused += 1
            self.connection.noteRefused(reason)
            self.connection.log(.warning, text)
            self.connection.append { $0.writeImmutableBuffer(bytes) }
            self.connection.closeAfterFlush()
            return
        }
        self.connection.refuse(reason, text)
    }

    private func onAccepted(
        _ client: AcceptedClient,
        _ identity: AuthenticatedIdentity,
        _ method: String?,
        _ clientID: String
    ) {
        if self.connection.listener.configuration.usesUserNameAsClientID {
            if self.connection.connect.assignedClientID != nil { self.connection.connect.assignedClientID = clientID }
            // A bridge may report its state only under its own client ID. The ID has just been replaced by the user
            // name, so drop a will that the new ID may not publish.
            if self.connection.will?.withMessage(
                expiry: 0,
                {
                    $0.isClosed(
                        to: ClientID(text: clientID),
                        isSparkplugAware: self.connection.delivery.isSparkplugAware
                    )
                }
            ) == true {
                self.connection.will = nil
            }
        }
        let authorizer: (any Authorizer)? = self.access.configuration.authorizer
        let rules = self.access.rules(
            clientID: clientID,
            userName: client.userName,
            grant: client.grant,
            acl: self.connection.aclFile,
            credential: identity.credential
        )
        if self.access.isGrantedNothing(
            client.userName,
            grant: client.grant,
            acl: self.connection.aclFile,
            credential: identity.credential
        ) {
            self.connection.log(
                .warning,
                """
                client may use no topics: its user '\((client.userName ?? "").logged)' is not in the user directory; \
                add or import the user, with a role
                """
            )
        }
        var identity = identity
        if client.attachment != nil || self.access.keepsClientInfo.load(ordering: .relaxed) {
            identity.info = self.connection.makeClientInfo(userName: client.userName, attachment: client.attachment)
        }
        if client.userName != nil || rules != nil || authorizer != nil || method != nil
            || identity.info != nil || identity.topics != nil || client.expiresAt != nil
        {
            let access = ClientAccess(
                clientID: clientID,
                client: client,
                identity: identity,
                expiry: self.expiry(client.expiresAt),
                rules: rules,
                authorizer: authorizer,
                method: method
            )
            self.connection.authorization.grant(access)
        }
        self.authorizeWill { isAllowed in
            if !isAllowed { self.discardWill() }
            let request = Shard.SessionRequest(
                clientID: ClientID(text: clientID),
                isCleanStart: self.connection.connect.isCleanStart,
                expirySeconds: self.connection.connect.grantedSessionExpiry,
                userName: client.userName
            )
            self.shard.attach(self.connection, request)
        }
    }

    /// Converts seconds since the Unix epoch to the loop's clock, so that a later change of the wall clock disconnects
    /// nobody.
    private func expiry(_ expiresAt: UInt64?) -> NIODeadline {
        guard let expiresAt else { return .distantFuture }
        let now = self.shard.shared.wallClock()
        let (end, isOver) = expiresAt.multipliedReportingOverflow(by: 1000)
        guard !isOver else { return .distantFuture }
        return self.shard.eventLoop.now + .milliseconds(Int64(clamping: max(end, now) - now))
    }

    private func authorizeWill(_ body: @escaping (Bool) -> Void) {
        guard self.connection.will != nil, let access = self.connection.clientAccess, access.isRestricted,
            let will: Will = self.connection.login?.request.connect.will
        else { return body(true) }
        let decision = Array(will.topic.utf8).withUnsafeBytes {
            access.decision(topic: $0, qos: will.qos, retain: will.retain, now: self.shard.now)
        }
        switch decision {
        case .allowed: body(true)
        case .denied: body(false)
        case .unknown: self.consult(about: will, access, body)
        }
    }

    /// Checks a will with the authorizer, and then with the publish hook. `body` is not called if the client is gone.
    private func consult(about will: Will, _ access: ClientAccess, _ body: @escaping (Bool) -> Void) {
        let check = TopicCheck(kind: TopicCheck.kind(will.qos, will.retain), topic: Array(will.topic.utf8))
        let runHook: () -> Void = { self.connection.hooks(of: access)?.runHook(about: will, then: body) ?? body(true) }
        let ruling = check.topic.withUnsafeBytes {
            access.ruleDecision(topic: $0, qos: will.qos, retain: will.retain, now: self.shard.now)
        }
        guard ruling == .unknown else { return runHook() }
        self.connection.queryAuthorizer([check], access) { connection, responses, isComplete in
            // Release the decision, because a held decision never expires and would apply to the client's first
            // message.
            access.releaseHeld()
            guard connection.isOpen else { return }
            // Report "server busy", because many clients do not retry after "not authorized".
            guard isComplete else {
                return connection.refuse(.serverBusy, "client refused: authorization of its will timed out")
            }
            if responses[check] == true { runHook() } else { body(false) }
        }
    }

    /// Many devices have a will by default that nobody has allowed. As with mosquitto, they can still connect.
    private func discardWill() {
        guard let will: StoredWill = self.connection.will.take() else { return }
        let topic = String(decoding: will.topic, as: UTF8.self).logged
        let level: Logger.Level = will.isConnectionState ? .notice : .warning
        self.connection.log(level, "will discarded: client is not authorized to publish to '\(topic)'")
    }

    // MARK: AUTH

    func onAuth(_ auth: Auth) throws(ProtocolError) {
        if self.connection.core.phase == .authenticating, let login: Login = self.connection.login {
            return try login.onAuth(auth) { self.connection.core.onAuthResponse() }
        }
        guard let access = self.connection.clientAccess, let method = access.method else {
            preconditionFailure("the core let AUTH through where no method was agreed on")
        }
        try self.onReauth(auth, access, method)
    }

    /// Re-authenticates a connected client. Its messages continue meanwhile. [MQTT-4.12.1-1]
    private func onReauth(_ auth: Auth, _ access: ClientAccess, _ method: String) throws(ProtocolError) {
        let exchange: EnhancedExchange
        if let going = access.exchange {
            try going.validate(auth)
            exchange = going
        } else {
            try EnhancedExchange.validate(auth, .reAuthenticate, method: method)
            let request = AuthenticationRequest(
                clientID: access.clientID,
                userName: access.userName,
                password: nil,
                version: self.connection.version,
                remoteAddress: self.connection.remoteAddress,
                listener: self.connection.listener.configuration.name,
                certificateName: self.connection.remote.certificateName,
                certificate: self.connection.certificate,
                authenticationMethod: method,
                connect: access.identity.info?.connect
            )
            guard let begun = self.access.beginExchange(method, request, passwords: self.connection.passwordFile) else {
                self.connection.endForAccess(.notAuthorized, "its authentication method is no longer available")
                return
            }
            exchange = begun
            access.exchange = begun
        }
        exchange.onData(
            auth.properties.authenticationData,
            from: self.connection.remote.origin,
            access: self.access,
            loop: self.shard.eventLoop
        ) { outcome in
            guard self.connection.isOpen, access.exchange === exchange else { return }
            self.shard.beginTick()
            self.onReauthOutcome(outcome, access, method)
        }
    }

    private func onReauthOutcome(_ outcome: EnhancedExchange.Outcome, _ access: ClientAccess, _ method: String) {
        switch outcome {
        case .challenge(let data): self.sendAuth(.continueAuthentication, method, data)
        case .decided(.refused(let reason, let explanation), _),
            .decided(.explained(let reason, let explanation, _), _):
            // A failed re-authentication must end the connection. [MQTT-4.12.1-2]
            let isAllowed = reason.isAllowed(in: .disconnect, from: .server)
            self.connection.endForAccess(isAllowed ? reason : .notAuthorized, explanation)
        case .decided(.accepted(let client, let identity), let data):
            guard client.userName.map({ UserName($0) }) == access.userName.map({ UserName($0) }) else {
                self.connection.endForAccess(.notAuthorized, "it re-authenticated as a different user")
                return
            }
            access.exchange = nil
            self.sendAuth(.success, method, data)
            var identity = identity
            if access.identity.info != nil || client.attachment != nil {
                identity.info = self.connection.makeClientInfo(userName: client.userName, attachment: client.attachment)
            }
            access.update(
                identity: identity,
                grant: client.grant,
                expiry: self.expiry(client.expiresAt),
                rules: self.access.rules(
                    clientID: access.clientID,
                    userName: client.userName,
                    grant: client.grant,
                    acl: self.connection.aclFile,
                    credential: identity.credential
                )
            )
            self.connection.scheduleIdleCheck()
            self.connection.reauthorizeTopics()
        }
    }

    private func sendAuth(_ reason: ReasonCode, _ method: String, _ data: [UInt8]?) {
        var auth = Auth(reason: reason)
        auth.properties.authenticationMethod = method
        auth.properties.authenticationData = data
        self.connection.respond(.auth(auth))
    }
}

extension Connection {
    var passwordFile: AccessFile { self.listener.configuration.passwordFile }

    var aclFile: AccessFile { self.listener.configuration.aclFile }

    /// Whether the listener admits clients only because neither authentication nor an anonymous policy is configured.
    var isOpenByDefault: Bool {
        self.listener.anonymousPolicy(self.shard.shared.access) == nil
            && !self.shard.shared.access.configuration.checksCredentials(with: self.passwordFile)
    }

    /// Disconnects a client that is no longer allowed to be connected.
    func endForAccess(_ reason: ReasonCode, _ explanation: String) {
        self.shard.logger.notice("disconnecting client: \(explanation)", metadata: self.metadata)
        self.disconnect(reason)
    }
}
