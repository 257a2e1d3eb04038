import NIOCore
import Protocol
import Support

/// Connects to servers, including the layers below MQTT.
struct Connector: Sendable {
    private struct Interrupted: Error {}

    private let configuration: MQTTClientConfiguration
    private let transport: ClientTransport
    private let eventLoop: any EventLoop

    init(_ configuration: MQTTClientConfiguration, on eventLoop: any EventLoop) throws(MQTTError) {
        self.configuration = configuration
        self.transport = try ClientTransport(
            for: configuration.servers,
            tls: configuration.tls,
            localAddress: configuration.localAddress,
            timeoutSeconds: configuration.responseTimeout.settingSeconds
        )
        self.eventLoop = eventLoop
    }

    /// Connects the client, trying each address of the server until one accepts, redirects or finally refuses it.
    ///
    /// - Returns: how the connection ended. The call lasts as long as the connection.
    func connect(
        to server: ServerAddress,
        _ version: ProtocolVersion,
        isFirst: Bool,
        _ shell: NIOLoopBoundBox<ClientShell>
    ) async -> DisconnectCause {
        var addresses: ResolvedAddresses
        do {
            addresses = try await self.interruptibly(shell) {
                try await ResolvedAddresses.resolve(server, on: self.eventLoop)
            }
        } catch {
            return error is Interrupted ? .wanted : DisconnectCause("cannot connect: \(ConnectionFailure.text(error))")
        }
        var failure: DisconnectCause?
        while true {
            let ending: DisconnectCause = await self.attempt(server, addresses, version, isFirst: isFirst, shell)
            if ending.isWanted || ending.servedSeconds != nil || ending.reference != nil { return ending }
            if let reason = ending.reason, self.configuration.reconnect.ends(after: reason) { return ending }
            // Report the failure of the first address that responded. A rejected protocol version takes precedence,
            // because that address may accept MQTT 3.
            let reported: DisconnectCause = ending.isVersionUnknown ? ending : (failure ?? ending)
            guard let address = ending.address, addresses.remove(address) else { return reported }
            failure = reported
        }
    }

    /// Uses the first of the addresses that accepts a TCP connection.
    private func attempt(
        _ server: ServerAddress,
        _ addresses: ResolvedAddresses,
        _ version: ProtocolVersion,
        isFirst: Bool,
        _ shell: NIOLoopBoundBox<ClientShell>
    ) async -> DisconnectCause {
        let connect: Connect
        let login: (any EnhancedLogin)?
        do {
            (connect, login) = try await self.interruptibly(shell) {
                try await self.makeConnect(version, isFirst: isFirst)
            }
        } catch {
            if error is Interrupted { return .wanted }
            return DisconnectCause(
                "cannot obtain credentials: \(plainDescription(of: error))",
                reason: (error as? MQTTError)?.reason
            )
        }
        let ended: EventLoopFuture<DisconnectCause> = self.eventLoop.flatSubmit {
            ConnectionAttempt(shell.value, server, connect, login, transport: self.transport).run(addresses)
        }
        return (try? await ended.get()) ?? DisconnectCause("the event loop has shut down")
    }

    /// Runs work that may ignore cancellation, and throws `Interrupted` as soon as the client is told to end.
    private func interruptibly<Value: Sendable>(
        _ shell: NIOLoopBoundBox<ClientShell>,
        _ body: @escaping @Sendable () async throws -> Value
    ) async throws -> Value {
        let promise: EventLoopPromise<Value> = self.eventLoop.makePromise(of: Value.self)
        let task: Task<Void, Never> = promise.completeWithTask { try await body() }
        try await self.eventLoop.submit {
            shell.value.setInterrupt {
                promise.fail(Interrupted())
                task.cancel()
            }
        }.get()
        return try await promise.futureResult.get()
    }

    /// - Parameter isFirst: whether no server has accepted the client yet.
    private func makeConnect(
        _ version: ProtocolVersion,
        isFirst: Bool
    ) async throws -> (Connect, (any EnhancedLogin)?) {
        var credentials = self.configuration.credentials
        while case .provider(let provide) = credentials.kind { credentials = try await provide() }
        var connect = Connect(
            version: version,
            cleanStart: self.configuration.session == .connection || isFirst && self.configuration.startsNewSession,
            keepAlive: UInt16(intervalOf: self.configuration.keepAlive),
            clientIdentifier: self.configuration.clientID,
            will: self.configuration.will
        )
        if version == .v5 {
            connect.properties = self.configuration.connectProperties
            // The client does not accept topic aliases from the server.
            connect.properties.topicAliasMaximum = nil
            connect.properties.receiveMaximum = self.configuration.receiveMaximum
            connect.properties.maximumPacketSize = UInt32(clamping: self.configuration.maximumPacketSize)
            if case .persistent(let expiry) = self.configuration.session {
                connect.properties.sessionExpiryInterval = expiry.map { UInt32(intervalOf: $0) } ?? .max
            }
        }
        switch credentials.kind {
        case .none, .provider: return (connect, nil)
        case .password(let userName, let password):
            connect.userName = userName
            connect.password = password
            return (connect, nil)
        case .enhanced(let begin):
            guard version == .v5 else {
                throw MQTTError(
                    .refused,
                    "this authentication method requires MQTT 5, which the server does not support",
                    reason: .badAuthenticationMethod
                )
            }
            let login = begin()
            connect.properties.authenticationMethod = login.method
            connect.properties.authenticationData = try await login.begin()
            return (connect, login)
        }
    }
}
