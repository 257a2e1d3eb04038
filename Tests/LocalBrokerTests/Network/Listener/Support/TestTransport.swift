import NIOCore
import NIOSSL
import NIOWebSocket
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

/// The transports that a test client can use under MQTT.
enum TestTransport {
    /// TLS that accepts any server certificate.
    static func tls(
        client: TestCertificates.Signed? = nil,
        protocols: [String] = [],
        _ configure: (inout TLSConfiguration) -> Void = { _ in }
    ) throws -> @Sendable (any Channel) throws -> Void {
        var configuration = TLSConfiguration.makeClientConfiguration()
        configuration.certificateVerification = .none
        configuration.applicationProtocols = protocols
        if let client {
            let (certificate, key) = try client.source()
            configuration.certificateChain = [certificate]
            configuration.privateKey = key
        }
        configure(&configuration)
        let context = try NIOSSLContext(configuration: configuration)
        return { channel in
            let handler = try NIOSSLClientHandler(context: context, serverHostname: "localhost")
            try channel.pipeline.syncOperations.addHandler(handler)
        }
    }

    /// WebSocket with NIO's own frame codec, on top of the handlers that `below` adds.
    static func webSocket(
        below: @escaping @Sendable (any Channel) throws -> Void = { _ in }
    ) -> @Sendable (any Channel) throws -> Void {
        { channel in
            try below(channel)
            try channel.pipeline.syncOperations.addHandler(ClientOpening())
        }
    }
}

/// Performs the WebSocket upgrade, and then replaces itself with the frame handlers. Earlier writes are buffered.
private final class ClientOpening: ChannelDuplexHandler, RemovableChannelHandler {
    typealias InboundIn = ByteBuffer
    typealias OutboundIn = ByteBuffer
    typealias OutboundOut = ByteBuffer

    private var response = ByteBuffer()
    private var waiting: [(NIOAny, EventLoopPromise<Void>?)] = []

    func channelActive(context: ChannelHandlerContext) {
        let request = ByteBuffer(string: TestWebSocket.request())
        context.writeAndFlush(self.wrapOutboundOut(request), promise: nil)
        context.fireChannelActive()
    }

    func channelInactive(context: ChannelHandlerContext) {
        for (_, promise) in self.waiting { promise?.fail(ChannelError.ioOnClosedChannel) }
        self.waiting = []
        context.fireChannelInactive()
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        self.response.writeImmutableBuffer(self.unwrapInboundIn(data))
        guard String(buffer: self.response).hasSuffix("\r\n\r\n") else { return }
        let pipeline = context.pipeline.syncOperations
        do {
            guard String(buffer: self.response).hasPrefix("HTTP/1.1 101 ") else { throw ChannelError.inputClosed }
            let decoder = ByteToMessageHandler(WebSocketFrameDecoder(maxFrameSize: 1 << 24))
            try pipeline.addHandlers(
                [WebSocketFrameEncoder(), decoder, ClientFrames()] as [any ChannelHandler],
                position: .after(self)
            )
        } catch {
            context.fireErrorCaught(error)
            return
        }
        pipeline.removeHandler(context: context, promise: nil)
        for (bytes, promise) in self.waiting { pipeline.write(bytes, promise: promise) }
        pipeline.flush()
    }

    func write(context: ChannelHandlerContext, data: NIOAny, promise: EventLoopPromise<Void>?) {
        self.waiting.append((data, promise))
    }
}

/// Wraps every write in a frame, and unwraps the server's frames.
private final class ClientFrames: ChannelDuplexHandler {
    typealias InboundIn = WebSocketFrame
    typealias InboundOut = ByteBuffer
    typealias OutboundIn = ByteBuffer
    typealias OutboundOut = WebSocketFrame

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        let frame = self.unwrapInboundIn(data)
        switch frame.opcode {
        case .binary: context.fireChannelRead(self.wrapInboundOut(frame.data))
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

extension TestBroker {
    /// Connects a client over the transport that `prepare` adds, and expects it to be accepted.
    func connect(
        _ id: String,
        _ version: ProtocolVersion = .v5,
        isPersistent: Bool = false,
        will: Will? = nil,
        prepare: @escaping @Sendable (any Channel) throws -> Void,
        configure: (inout Properties) -> Void = { _ in }
    ) async throws -> TestClient {
        let client = try await TestClient(to: self.address, version: version, prepare: prepare)
        try await client.send(.connect(.test(id, version, isPersistent: isPersistent, will: will, configure)))
        guard case .connAck(let response) = try await client.next(), response.reason == .success else {
            throw TestClient.Failure.closed
        }
        return client
    }

    /// Runs `body` with a client's connection on its shard. Returns nil if the client is not connected.
    func connection<Value: Sendable>(
        of id: String,
        _ body: @escaping @Sendable (Connection) -> Value
    ) async throws -> Value? {
        for shard in self.broker.shards {
            let found = try await shard.eventLoop.submit {
                shard.value.sessions[ClientID(text: id)]?.connection.map(body)
            }.get()
            if let found { return found }
        }
        return nil
    }

    /// Publishes faster than a subscriber reads, so that the publisher is stalled repeatedly, and checks that all
    /// messages arrive in order.
    func checkStall(prepare: @escaping @Sendable (any Channel) throws -> Void) async throws {
        let subscriber = try await self.connect("s", prepare: prepare, configure: { $0.receiveMaximum = 1 })
        try await subscriber.subscribe("t")
        let publisher = try await self.connect("p", prepare: prepare)
        let filler = String(repeating: "x", count: 1000)
        for index in 0..<50 {
            try await publisher.send(.message("t", "\(index) " + filler, .atLeastOnce, id: UInt16(index + 1)))
        }
        for index in 0..<50 { try await subscriber.expectMessage("t", "\(index) " + filler) }
        for index in 0..<50 { try await publisher.expect(.ack(Ack(.pubAck, packetID: UInt16(index + 1)))) }
    }
}
