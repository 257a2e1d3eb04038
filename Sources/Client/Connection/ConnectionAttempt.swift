import NIOCore
import NIOSSL
import NIOTLS
import Protocol

/// Takes one socket through TLS and the WebSocket upgrade to MQTT. Owned by the client's event loop.
///
/// Each layer is added only when the one below it is ready, so nothing is sent to an unverified server. An error, a
/// closed socket, the deadline or the client's shutdown ends the attempt at any stage.
final class ConnectionAttempt: ChannelInboundHandler {
    typealias InboundIn = NIOAny

    private enum Stage {
        case socket
        case tls
        case webSocket
        /// The connection reports its own end.
        case mqtt(ClientConnection)
        case failed
    }

    private let shell: ClientShell
    private let server: ServerAddress
    private let connect: Connect
    private let login: (any EnhancedLogin)?
    private let tlsContext: NIOSSLContext?
    private let ended: EventLoopPromise<ConnectionEnding>
    private var stage: Stage = .socket
    private var channel: (any Channel)?
    private var address: SocketAddress?

    /// - Parameter tlsContext: nil for an unencrypted connection.
    init(
        _ shell: ClientShell,
        _ server: ServerAddress,
        _ connect: Connect,
        _ login: (any EnhancedLogin)?,
        tlsContext: NIOSSLContext?
    ) {
        self.shell = shell
        self.server = server
        self.connect = connect
        self.login = login
        self.tlsContext = tlsContext
        self.ended = shell.eventLoop.makePromise(of: ConnectionEnding.self)
    }

    /// - Returns: a future that succeeds when the attempt has failed or the resulting connection has ended.
    func run(on socket: EventLoopFuture<any Channel>) -> EventLoopFuture<ConnectionEnding> {
        self.shell.setInterrupt { self.interrupt() }
        socket.assumeIsolated().whenComplete { result in
            do {
                try self.onConnected(try result.get())
            } catch {
                self.fail(error)
            }
        }
        return self.ended.futureResult.assumeIsolated().map { (ending: ConnectionEnding) -> ConnectionEnding in
            var located: ConnectionEnding = ending
            located.address = self.address
            return located
        }.nonisolated()
    }

    func userInboundEventTriggered(context: ChannelHandlerContext, event: Any) {
        guard case .tls = self.stage, case .handshakeCompleted? = event as? TLSUserEvent else {
            return context.fireUserInboundEventTriggered(event)
        }
        do {
            try self.nameCheck.verify(try context.pipeline.syncOperations.nioSSL_peerCertificate(), from: self.address)
            try self.onStreamReady(context.channel)
        } catch {
            self.fail(error)
        }
    }

    func errorCaught(context: ChannelHandlerContext, error: any Error) {
        if case .mqtt = self.stage { return context.fireErrorCaught(error) }
        self.fail(error)
    }

    private var nameCheck: ServerNameCheck { ServerNameCheck(self.server, self.shell.configuration.tls) }

    private func onConnected(_ channel: any Channel) throws {
        guard case .socket = self.stage else { return channel.close(promise: nil) }
        self.channel = channel
        self.address = channel.remoteAddress
        let timeout: TimeAmount = .seconds(Int64(self.shell.configuration.responseSeconds))
        let timer: Scheduled<Void> = channel.eventLoop.assumeIsolated().scheduleTask(in: timeout) { self.onDeadline() }
        channel.closeFuture.assumeIsolated().whenComplete { _ in
            timer.cancel()
            self.onClosed()
        }
        try channel.pipeline.syncOperations.addHandler(self)
        guard let tlsContext = self.tlsContext else { return try self.onStreamReady(channel) }
        self.stage = .tls
        try channel.pipeline.syncOperations.addHandler(
            try NIOSSLClientHandler(context: tlsContext, serverHostname: self.nameCheck.indicatedName),
            position: .first
        )
    }

    private func onStreamReady(_ channel: any Channel) throws {
        switch self.server.transport {
        case .tcp, .tls, .unixSocket:
            try self.startMQTT(channel)
        case .webSocket, .secureWebSocket:
            self.stage = .webSocket
            let upgrade: WebSocketUpgrade = WebSocketUpgrade(
                self.server,
                onSuccess: { try self.startMQTT(channel) },
                onFailure: { self.fail($0) }
            )
            try upgrade.start(on: channel)
        }
    }

    private func startMQTT(_ channel: any Channel) throws {
        if case .failed = self.stage { return }
        let configuration: MQTTClientConfiguration = self.shell.configuration
        if let trace = configuration.packetTrace {
            try channel.pipeline.syncOperations.addHandler(PacketTrace(self.connect, output: trace))
        }
        let connection: ClientConnection = ClientConnection(
            self.shell,
            self.server,
            self.connect,
            self.login,
            configuration,
            ended: self.ended
        )
        try channel.pipeline.syncOperations.addHandler(connection)
        self.stage = .mqtt(connection)
    }

    private func onDeadline() {
        switch self.stage {
        case .tls: self.end(ConnectionEnding("timed out waiting for the TLS handshake"))
        case .webSocket: self.end(ConnectionEnding("timed out waiting for the WebSocket upgrade"))
        case .mqtt(let connection): connection.onConnectDeadline()
        case .socket, .failed: break
        }
    }

    private func onClosed() {
        var text: String = "the server closed the connection"
        if case .webSocket = self.stage { text += " during the WebSocket upgrade; check the port" }
        self.end(ConnectionEnding(text))
    }

    private func interrupt() {
        guard case .mqtt(let connection) = self.stage else { return self.end(.wanted) }
        connection.sayGoodbye(publishesWill: self.shell.publishesWill)
    }

    private func fail(_ error: any Error) {
        let text: String = ConnectionFailure.text(error)
        self.end(ConnectionEnding(self.channel == nil ? "cannot connect: \(text)" : text))
    }

    private func end(_ ending: ConnectionEnding) {
        switch self.stage {
        case .socket, .tls, .webSocket:
            self.stage = .failed
            self.channel?.close(promise: nil)
            self.ended.succeed(ending)
        case .mqtt, .failed: break
        }
    }
}

@available(*, unavailable)
extension ConnectionAttempt: Sendable {}
