import LocalBroker
import Logging
import NIOCore
import NIOHTTP1
import NIOPosix

/// The HTTP listener. It has its own thread, so that it responds even if the broker is busy, and delays no MQTT client.
final class ConsoleServer: Sendable {
    private let group: MultiThreadedEventLoopGroup
    private let channel: any Channel
    private let connections: NIOLoopBoundBox<OpenConnections>
    private let stopTime: TimeAmount

    private init(
        group: MultiThreadedEventLoopGroup,
        channel: any Channel,
        connections: NIOLoopBoundBox<OpenConnections>,
        stopTime: TimeAmount
    ) {
        self.group = group
        self.channel = channel
        self.connections = connections
        self.stopTime = stopTime
    }

    var address: SocketAddress? { self.channel.localAddress }

    static func start(
        host: String,
        port: Int,
        tls: ConsoleTLS? = nil,
        times: ConsoleConnection.Times = .init(),
        logger: Logger,
        open: @escaping WebSocketTunnel.Open,
        handler: @escaping @Sendable (ConsoleRequest) async -> ConsoleResponse
    ) async throws -> ConsoleServer {
        let group = MultiThreadedEventLoopGroup(numberOfThreads: 1)
        let loop = group.next()
        let connections = NIOLoopBoundBox.makeBoxSendingValue(OpenConnections(loop), eventLoop: loop)
        do {
            let channel = try await ServerBootstrap(group: group)
                .serverChannelOption(.backlog, value: 64)
                .serverChannelOption(.socketOption(.so_reuseaddr), value: 1)
                .serverChannelInitializer { channel in
                    channel.eventLoop.makeCompletedFuture {
                        try AcceptPause.add(to: channel, leaving: .http, logger: logger)
                    }
                }
                .childChannelInitializer { channel in
                    channel.eventLoop.makeCompletedFuture {
                        let pipeline = channel.pipeline.syncOperations
                        if let tls { try pipeline.addHandler(TLSDetector(tls)) }
                        let http: HTTPHandlers = HTTPHandlers()
                        try http.add(to: pipeline)
                        let connection = ConsoleConnection(
                            connections.value,
                            http: http,
                            times: times,
                            open: open,
                            handler: handler
                        )
                        try pipeline.addHandler(connection)
                    }
                }
                .bind(host: host, port: port).get()
            return ConsoleServer(group: group, channel: channel, connections: connections, stopTime: times.stop)
        } catch {
            // This fails only if the group is shut down already.
            try? await group.shutdownGracefully()
            throw error
        }
    }

    /// Closes the port, waits for pending responses, and closes all connections.
    func stop() async {
        // These fail only if the server has stopped already.
        try? await self.channel.close().get()
        try? await self.channel.eventLoop.flatSubmit { self.connections.value.drain(within: self.stopTime) }.get()
        try? await self.group.shutdownGracefully()
    }
}

/// The port's open connections, ordered from the longest idle to the most recently used. Owned by the port's event
/// loop.
///
/// A health check must always be able to connect, so at the limit a new connection replaces one from the address that
/// has the most connections. Event streams and WebSockets have their own limits and are not counted here.
final class OpenConnections {
    static let countMax = 64

    let loop: any EventLoop
    private var open: [ConsoleConnection] = []
    private var drained: EventLoopPromise<Void>?

    init(_ loop: any EventLoop) {
        self.loop = loop
    }

    func enter(_ connection: ConsoleConnection) {
        if self.open.count >= Self.countMax { self.evict() }
        self.open.append(connection)
    }

    private func evict() {
        var counts: [String?: Int] = [:]
        for connection in self.open { counts[connection.host, default: 0] += 1 }
        let most: Int? = counts.values.max()
        let candidates: [ConsoleConnection] = self.open.filter { counts[$0.host] == most }
        guard let evicted = candidates.first(where: { !$0.isResponding }) ?? candidates.first else { return }
        self.leave(evicted)
        evicted.close()
    }

    func leave(_ connection: ConsoleConnection) {
        self.open.removeAll { $0 === connection }
        self.finishDrainIfIdle()
    }

    /// Succeeds when no response is pending, or after `time`.
    func drain(within time: TimeAmount) -> EventLoopFuture<Void> {
        let drained: EventLoopPromise<Void> = self.loop.makePromise()
        let timer: Scheduled<Void> = self.loop.scheduleTask(in: time) { drained.succeed(()) }
        self.drained = drained
        self.finishDrainIfIdle()
        return drained.futureResult.always { _ in timer.cancel() }
    }

    func finishDrainIfIdle() {
        guard let drained = self.drained, !self.open.contains(where: { $0.isResponding }) else { return }
        self.drained = nil
        drained.succeed(())
    }

    /// Marks the connection as the most recently used.
    func onRequest(_ connection: ConsoleConnection) {
        self.leave(connection)
        self.open.append(connection)
    }
}
