import NIOCore
import Protocol

/// Starts a client's MQTT connection when its transport is ready. Owned by the client's event loop.
final class ConnectionAttempt: TransportDelegate {
    private let shell: ClientShell
    private let server: ServerAddress
    private let connect: Connect
    private let login: (any EnhancedLogin)?
    private let transport: TransportAttempt
    private let ended: EventLoopPromise<DisconnectCause>
    /// Once the connection exists, it completes `ended` itself.
    private var connection: ClientConnection?

    init(
        _ shell: ClientShell,
        _ server: ServerAddress,
        _ connect: Connect,
        _ login: (any EnhancedLogin)?,
        transport: ClientTransport
    ) {
        self.shell = shell
        self.server = server
        self.connect = connect
        self.login = login
        self.transport = TransportAttempt(transport, to: server)
        self.ended = shell.eventLoop.makePromise(of: DisconnectCause.self)
    }

    /// - Returns: a future that succeeds when the attempt has failed or the resulting connection has ended.
    func run(_ addresses: ResolvedAddresses) -> EventLoopFuture<DisconnectCause> {
        self.shell.setInterrupt { self.interrupt() }
        self.transport.start(addresses, on: self.shell.eventLoop, delegate: self)
        return self.ended.futureResult.assumeIsolated().map { (ending: DisconnectCause) -> DisconnectCause in
            var located: DisconnectCause = ending
            located.address = self.transport.address
            return located
        }.nonisolated()
    }

    func onTransportReady(_ channel: any Channel) throws {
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
        self.connection = connection
    }

    func onTransportFailed(_ text: String, in layer: TransportAttempt.Layer) {
        self.ended.succeed(DisconnectCause(text))
    }

    func onHandshakeDeadline() {
        self.connection?.onConnectDeadline()
    }

    private func interrupt() {
        if let connection { return connection.sendDisconnect(publishesWill: self.shell.publishesWill) }
        self.transport.cancel()
        self.ended.succeed(.wanted)
    }
}

@available(*, unavailable)
extension ConnectionAttempt: Sendable {}
