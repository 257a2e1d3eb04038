import NIOCore
import NIOHTTP1
import NIOPosix
import Support

/// Connects a WebSocket on the console port to the broker, which completes the handshake and treats it like any other MQTT
/// client. Owned by the console's event loop.
final class WebSocketTunnel {
    /// Authorizes a request and returns a socket that is connected to the broker. The caller owns the socket.
    typealias Open = @Sendable (ConsoleRequest) async throws(ConsoleProblem) -> (socket: CInt, grant: AccessGrant)

    private let client: any Channel
    private let grant: AccessGrant
    private var broker: (any Channel)?
    /// The first bytes to send to the broker.
    private var opening: ByteBuffer

    init(client: any Channel, upgrade: ConsoleUpgradeRequest, grant: AccessGrant) {
        self.client = client
        self.grant = grant
        self.opening = ByteBuffer(string: upgrade.proxied)
    }

    /// Adds bytes that the client sent without waiting for the response.
    func append(_ bytes: ByteBuffer) {
        self.opening.writeImmutableBuffer(bytes)
    }

    /// Takes ownership of `socket`, and takes the client's channel over from `connection`.
    func connect(to socket: CInt, replacing connection: ConsoleConnection, _ http: HTTPHandlers) {
        let brokerEnd: NIOLoopBound<GlueHandler> = NIOLoopBound(self.makeEnd(), eventLoop: self.client.eventLoop)
        ClientBootstrap(group: self.client.eventLoop)
            .channelInitializer { channel in
                channel.eventLoop.makeCompletedFuture {
                    try channel.pipeline.syncOperations.addHandler(brokerEnd.value)
                }
            }
            .withConnectedSocket(socket)
            .assumeIsolated()
            .whenComplete { result in
                guard case .success(let channel) = result else { return self.close() }
                self.broker = channel
                guard self.client.isActive else { return self.close() }
                let removed: EventLoopFuture<Void> = self.client.pipeline.syncOperations.removeHandler(http.decoder)
                removed.assumeIsolated().whenComplete { _ in self.couple(brokerEnd.value, replacing: connection, http) }
            }
    }

    private func couple(_ brokerEnd: GlueHandler, replacing connection: ConsoleConnection, _ http: HTTPHandlers) {
        guard self.client.isActive else { return self.close() }
        let pipeline: ChannelPipeline.SynchronousOperations = self.client.pipeline.syncOperations
        let clientEnd: GlueHandler = self.makeEnd()
        do {
            // Placed before the HTTP handlers, the client's end of the tunnel cannot receive HTTP requests that are
            // still buffered.
            try pipeline.addHandler(clientEnd, position: .before(http.encoder))
        } catch {
            return self.close()
        }
        pipeline.removeHandler(connection, promise: nil)
        pipeline.removeHandler(http.pipelining, promise: nil)
        self.broker?.writeAndFlush(self.opening, promise: nil)
        clientEnd.begin(with: brokerEnd)
        self.grant.watch(on: self.client) { self.close() }
    }

    private func makeEnd() -> GlueHandler {
        GlueHandler(onRead: { _ in if !self.grant.isValid() { self.close() } }, onClosed: { self.close() })
    }

    private func close() {
        self.client.close(promise: nil)
        self.broker?.close(promise: nil)
    }
}

@available(*, unavailable)
extension WebSocketTunnel: Sendable {}
