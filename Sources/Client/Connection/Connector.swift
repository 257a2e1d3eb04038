import NIOCore
import NIOHTTP1
import NIOPosix
import NIOSSL
import NIOWebSocket
import Protocol
import Support

/// Makes connections to servers, with all that is spoken below MQTT.
struct Connector: Sendable {
    private let configuration: MQTTClientConfiguration
    /// Nil if no address needs one.
    private let context: NIOSSLContext?
    private let eventLoop: any EventLoop

    init(_ configuration: MQTTClientConfiguration, on eventLoop: any EventLoop) throws(MQTTError) {
        self.configuration = configuration
        self.context = configuration.servers.contains(where: \.isEncrypted) ? try configuration.tls.context() : nil
        self.eventLoop = eventLoop
    }

    /// Connects the client.
    ///
    /// - Returns: how the connection has ended, when it has.
    func connect(
        to server: ServerAddress,
        _ version: ProtocolVersion,
        isFirst: Bool,
        _ shell: NIOLoopBoundBox<ClientShell>
    ) async -> ConnectionEnding {
        let connect: Connect
        let login: (any EnhancedLogin)?
        do {
            (connect, login) = try await self.makeConnect(version, isFirst: isFirst)
        } catch {
            return ConnectionEnding(
                "cannot obtain credentials: \(plainDescription(of: error))",
                reason: (error as? MQTTError)?.reason
            )
        }
        let ended = self.eventLoop.makePromise(of: ConnectionEnding.self)
        let opening = self.open(server) { [configuration] in
            let connection = ClientConnection(shell.value, server, connect, login, configuration, ended: ended)
            shell.value.setInterrupt { connection.sayGoodbye(publishesWill: shell.value.publishesWill) }
            return connection
        }
        opening.whenFailure { ended.succeed(ConnectionEnding("cannot connect: \(ConnectionFailure.text($0))")) }
        return (try? await ended.futureResult.get()) ?? ConnectionEnding("the event loop has shut down")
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
            keepAlive: self.configuration.keepAliveSeconds,
            clientIdentifier: self.configuration.clientID,
            will: self.configuration.will
        )
        if version == .v5 {
            connect.properties = self.configuration.connectProperties
            // The client knows no aliases of servers.
            connect.properties.topicAliasMaximum = nil
            connect.properties.receiveMaximum = self.configuration.receiveMaximum
            connect.properties.maximumPacketSize = UInt32(clamping: self.configuration.maximumPacketSize)
            if case .kept(let seconds) = self.configuration.session {
                connect.properties.sessionExpiryInterval = seconds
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

    /// - Parameter handler: makes the last handler, on the event loop.
    private func open(
        _ server: ServerAddress,
        _ handler: @escaping @Sendable () -> ClientConnection
    ) -> EventLoopFuture<Void> {
        var bootstrap = ClientBootstrap(group: self.eventLoop)
            .connectTimeout(.seconds(Int64(self.configuration.responseSeconds)))
            .channelInitializer { channel in
                channel.eventLoop.makeCompletedFuture {
                    let pipeline = channel.pipeline.syncOperations
                    if server.isEncrypted, let context { try self.addTLS(to: pipeline, context, server) }
                    switch server.transport {
                    case .tcp, .tls, .unixSocket: try pipeline.addHandler(handler())
                    case .webSocket, .secureWebSocket: try self.addWebSocket(to: channel, server, handler)
                    }
                }
            }
        if let address = self.configuration.localAddress {
            do {
                bootstrap = bootstrap.bind(to: try SocketAddress(ipAddress: address, port: 0))
            } catch {
                return self.eventLoop.makeFailedFuture(error)
            }
        }
        if server.transport == .unixSocket { return bootstrap.connect(unixDomainSocketPath: server.path).map { _ in } }
        return bootstrap.channelOption(.tcpOption(.tcp_nodelay), value: 1)
            .connect(host: server.host, port: server.port).map { _ in }
    }

    private func addTLS(
        to pipeline: ChannelPipeline.SynchronousOperations,
        _ context: NIOSSLContext,
        _ server: ServerAddress
    ) throws {
        let name = self.configuration.tls.serverName ?? server.certificateName ?? server.host
        // The extension is for names only.
        let isAddress = (try? SocketAddress(ipAddress: name, port: 0)) != nil
        try pipeline.addHandler(try NIOSSLClientHandler(context: context, serverHostname: isAddress ? nil : name))
        if !isAddress, self.configuration.tls.verification == .full { try pipeline.addHandler(ServerNameCheck(name)) }
    }

    /// The request, and the frames after it. (MQTT 5, section 6)
    private func addWebSocket(
        to channel: any Channel,
        _ server: ServerAddress,
        _ handler: @escaping @Sendable () -> ClientConnection
    ) throws {
        let upgrader = NIOWebSocketClientUpgrader(
            maxFrameSize: 1 << 24,
            upgradePipelineHandler: { channel, _ in
                channel.eventLoop.makeCompletedFuture {
                    try channel.pipeline.syncOperations.addHandler(WebSocketBytes())
                    try channel.pipeline.syncOperations.addHandler(handler())
                }
            }
        )
        let upgrade: NIOHTTPClientUpgradeSendableConfiguration = (
            upgraders: [upgrader],
            // It has done its work.
            completionHandler: { $0.pipeline.removeHandler(name: WebSocketRequest.name, promise: nil) }
        )
        let request = WebSocketRequest(host: server.host, port: server.port, path: server.path)
        try channel.pipeline.syncOperations.addHTTPClientHandlers(withClientUpgrade: upgrade)
        try channel.pipeline.syncOperations.addHandler(request, name: WebSocketRequest.name)
    }
}

/// Asks for the change to WebSocket, and closes if the server does not agree.
private final class WebSocketRequest: ChannelInboundHandler, RemovableChannelHandler {
    typealias InboundIn = HTTPClientResponsePart
    typealias OutboundOut = HTTPClientRequestPart

    static let name = "WebSocketRequest"

    private let host: String
    private let path: String

    init(host: String, port: Int, path: String) {
        let host = host.contains(":") ? "[\(host)]" : host
        self.host = port == 80 || port == 443 ? host : "\(host):\(port)"
        self.path = path
    }

    func channelActive(context: ChannelHandlerContext) {
        var head = HTTPRequestHead(version: .http1_1, method: .GET, uri: self.path)
        head.headers.add(name: "Host", value: self.host)
        head.headers.add(name: "Sec-WebSocket-Protocol", value: "mqtt")
        context.write(self.wrapOutboundOut(.head(head)), promise: nil)
        context.writeAndFlush(self.wrapOutboundOut(.end(nil)), promise: nil)
        context.fireChannelActive()
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        if case .head(let head) = self.unwrapInboundIn(data) {
            context.fireErrorCaught(WebSocketRefusal(status: head.status.code))
            context.close(promise: nil)
        }
    }
}

struct WebSocketRefusal: Error, CustomStringConvertible {
    let status: UInt
    var description: String {
        "the server refused the WebSocket upgrade with HTTP status \(self.status); check the path"
    }
}

/// Puts bytes into binary frames, and takes them out.
private final class WebSocketBytes: ChannelDuplexHandler {
    typealias InboundIn = WebSocketFrame
    typealias InboundOut = ByteBuffer
    typealias OutboundIn = ByteBuffer
    typealias OutboundOut = WebSocketFrame

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        let frame = self.unwrapInboundIn(data)
        switch frame.opcode {
        case .binary, .continuation, .text: context.fireChannelRead(self.wrapInboundOut(frame.unmaskedData))
        case .ping:
            let pong = WebSocketFrame(fin: true, opcode: .pong, maskKey: .random(), data: frame.unmaskedData)
            context.writeAndFlush(self.wrapOutboundOut(pong), promise: nil)
        case .connectionClose: context.close(promise: nil)
        default: break
        }
    }

    func write(context: ChannelHandlerContext, data: NIOAny, promise: EventLoopPromise<Void>?) {
        let bytes = self.unwrapOutboundIn(data)
        let frame = WebSocketFrame(fin: true, opcode: .binary, maskKey: .random(), data: bytes)
        context.write(self.wrapOutboundOut(frame), promise: promise)
    }
}
