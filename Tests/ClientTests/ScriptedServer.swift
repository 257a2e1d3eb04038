import DunlinClient
import NIOCore
import NIOPosix
import Protocol
import Synchronization
import Testing

/// An MQTT 5 server whose responses the test chooses, so that an exchange can be left unfinished at any step.
final class ScriptedServer: Sendable {
    private let packets = Mutex<[Packet]>([])
    private let respond: @Sendable (Packet) -> [Packet]

    init(respond: @escaping @Sendable (Packet) -> [Packet]) {
        self.respond = respond
    }

    var received: [Packet] { self.packets.withLock { $0 } }

    func run(_ body: (ServerAddress) async throws -> Void) async throws {
        let listener = try await ServerBootstrap(group: MultiThreadedEventLoopGroup.singleton)
            .childChannelInitializer { channel in
                channel.eventLoop.makeCompletedFuture { try channel.pipeline.syncOperations.addHandler(Handler(self)) }
            }
            .bind(host: "127.0.0.1", port: 0).get()
        defer { listener.close(promise: nil) }
        try await body(ServerAddress(.tcp, host: "127.0.0.1", port: listener.localAddress?.port))
    }

    private final class Handler: ChannelInboundHandler {
        typealias InboundIn = ByteBuffer
        typealias OutboundOut = ByteBuffer

        private let server: ScriptedServer
        private var input = ByteBuffer()

        init(_ server: ScriptedServer) {
            self.server = server
        }

        func channelRead(context: ChannelHandlerContext, data: NIOAny) {
            self.input.writeImmutableBuffer(self.unwrapInboundIn(data))
            do {
                while let packet = try self.input.readClientPacket() {
                    self.server.packets.withLock { $0.append(packet) }
                    if case .disconnect = packet { return context.close(promise: nil) }
                    var output = ByteBuffer()
                    for response in self.server.respond(packet) { try response.encode(into: &output, version: .v5) }
                    context.writeAndFlush(self.wrapOutboundOut(output), promise: nil)
                }
            } catch {
                Issue.record(error)
                context.close(promise: nil)
            }
        }
    }
}

extension ByteBuffer {
    /// Consumes the next MQTT 5 packet from a client, or returns nil if it is incomplete.
    mutating func readClientPacket() throws -> Packet? {
        let input = self
        let span = input.readableBytesSpan
        guard let frame = try FrameScanner.next(in: span, from: 0, maximumPacketSize: .max) else { return nil }
        let packet = try PacketDecoder.decode(frame, in: span, version: .v5, from: .client)
        self.moveReaderIndex(forwardBy: frame.end)
        return packet
    }
}
