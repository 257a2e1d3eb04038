// The Testing module is unavailable with a static standard library, and such builds do not need this file.
#if canImport(Testing)
package import NIOCore
import NIOPosix
package import Protocol
import Synchronization
package import Testing

/// An MQTT client on a real socket. It sends only what the test tells it to, unless it is given a `response` closure.
package final class TestClient: Sendable {
    /// The received packets, and the task that is waiting for one.
    private final class Inbox: Sendable {
        let state = Mutex(State())

        func wake() {
            self.state.withLock { $0.waiter.take() }?.resume()
        }

        func onPacket(_ packet: Packet) {
            self.state.withLock { $0.packets.append(packet) }
            self.wake()
        }

        func onClosed() {
            self.state.withLock { $0.isClosed = true }
            self.wake()
        }
    }

    private struct State {
        var packets: [Packet] = []
        var isClosed = false
        var waiter: CheckedContinuation<Void, Never>?
        var nextPacketID: UInt16 = 1
    }

    package enum Failure: Error {
        /// No packet arrived before the deadline.
        case timeout
        case closed
        case unexpected(Packet)
    }

    package let version: ProtocolVersion
    package let channel: any Channel
    private let inbox = Inbox()
    private static let deadline = TimeAmount.seconds(60)

    /// - Parameters:
    ///   - response: called with each incoming packet, and returns a response to send at once. If it is set, `next`
    ///     receives no packets.
    ///   - prepare: adds the handlers for the transport under MQTT.
    package init(
        to address: SocketAddress,
        version: ProtocolVersion,
        receiveBuffer: Int? = nil,
        response: (@Sendable (Packet) -> Packet?)? = nil,
        prepare: @escaping @Sendable (any Channel) throws -> Void = { _ in }
    ) async throws {
        var bootstrap = ClientBootstrap(group: MultiThreadedEventLoopGroup.singleton)
            .channelOption(.tcpOption(.tcp_nodelay), value: 1)
        if let receiveBuffer {
            bootstrap = bootstrap.channelOption(.socketOption(.so_rcvbuf), value: .init(receiveBuffer))
        }
        self.version = version
        // Add the handlers before connecting. The server may close the connection immediately, and a handler that is
        // added later would miss that.
        self.channel = try await bootstrap.channelInitializer { [inbox] channel in
            channel.eventLoop.makeCompletedFuture {
                try prepare(channel)
                try channel.pipeline.syncOperations.addHandler(Handler(inbox, version, response))
            }
        }.connect(to: address).get()
    }

    /// Creates an MQTT 5 client on a channel that `open` creates with the given handler. Must be called on that
    /// channel's event loop.
    package init(open: (any ChannelHandler) throws -> any Channel) throws {
        self.version = .v5
        self.channel = try open(Handler(self.inbox, .v5, nil))
    }

    // MARK: Sending

    package func encode(_ packets: [Packet]) throws -> ByteBuffer {
        var buffer = ByteBuffer()
        for packet in packets { try packet.encode(into: &buffer, version: self.version) }
        return buffer
    }

    /// Sends packets in one write.
    package func send(_ packets: Packet...) async throws {
        try await self.send(bytes: self.encode(packets))
    }

    package func send(bytes: ByteBuffer) async throws {
        try await self.channel.writeAndFlush(bytes).get()
    }

    /// Sends a packet without waiting for the write to complete.
    package func post(_ packet: Packet) {
        do {
            self.channel.writeAndFlush(try self.encode([packet]), promise: nil)
        } catch {
            Issue.record("what was to be sent is no packet: \(error)")
        }
    }

    package func nextPacketID() -> UInt16 {
        self.inbox.state.withLock { state in
            defer { state.nextPacketID += 1 }
            return state.nextPacketID
        }
    }

    package func setReading(_ isReading: Bool) async throws {
        try await self.channel.setOption(.autoRead, value: isReading).get()
    }

    /// Closes the connection without sending DISCONNECT.
    package func abort() async throws {
        try await self.channel.close().get()
    }

    // MARK: Receiving

    package var isClosed: Bool { self.inbox.state.withLock { $0.isClosed } }

    /// Whether a packet is waiting for `next`.
    package var hasPacket: Bool { self.inbox.state.withLock { !$0.packets.isEmpty } }

    /// The next packet; nil if the server has closed the connection.
    package func next() async throws -> Packet? {
        let end = NIODeadline.now() + Self.deadline
        while true {
            let found: Packet?? = self.inbox.state.withLock { state in
                if !state.packets.isEmpty { return state.packets.removeFirst() }
                return state.isClosed ? .some(nil) : nil
            }
            if let found { return found }
            if NIODeadline.now() >= end { throw Failure.timeout }
            let timer = self.channel.eventLoop.scheduleTask(deadline: end) { self.inbox.wake() }
            await withCheckedContinuation { continuation in
                let isReady = self.inbox.state.withLock { state in
                    if !state.packets.isEmpty || state.isClosed { return true }
                    state.waiter = continuation
                    return false
                }
                if isReady { continuation.resume() }
            }
            timer.cancel()
        }
    }

    package func expect(_ packet: Packet, sourceLocation: SourceLocation = #_sourceLocation) async throws {
        let next = try await self.next()
        #expect(next == packet, sourceLocation: sourceLocation)
        if next == nil { throw Failure.closed }
    }

    /// Expects the server to close the connection. In MQTT 5, it must first send DISCONNECT with `reason`, if one is
    /// given.
    package func expectClosed(
        _ reason: ReasonCode? = nil,
        sourceLocation: SourceLocation = #_sourceLocation
    ) async throws {
        if self.version == .v5, let reason {
            // The reason string is meant for humans, so it is not compared.
            guard case .disconnect(let packet)? = try await self.next() else { throw Failure.closed }
            #expect(packet.reason == reason, sourceLocation: sourceLocation)
        }
        let next = try await self.next()
        #expect(next == nil, sourceLocation: sourceLocation)
    }

    /// Expects that no packet is pending, including messages for which other clients already have an acknowledgement.
    ///
    /// It sends two pings, because by the second PINGRESP the client's shard has processed its mailbox.
    package func expectNothing(sourceLocation: SourceLocation = #_sourceLocation) async throws {
        for _ in 0..<2 {
            try await self.send(.pingReq)
            try await self.expect(.pingResp, sourceLocation: sourceLocation)
        }
    }

    private final class Handler: ChannelInboundHandler {
        typealias InboundIn = ByteBuffer
        typealias OutboundOut = ByteBuffer
        let inbox: Inbox
        let version: ProtocolVersion
        let response: (@Sendable (Packet) -> Packet?)?
        var buffer = ByteBuffer()

        init(_ inbox: Inbox, _ version: ProtocolVersion, _ response: (@Sendable (Packet) -> Packet?)?) {
            self.inbox = inbox
            self.version = version
            self.response = response
        }

        func channelRead(context: ChannelHandlerContext, data: NIOAny) {
            var bytes = self.unwrapInboundIn(data)
            self.buffer.writeBuffer(&bytes)
            var responses = ByteBuffer()
            do {
                let at = try self.buffer.withUnsafeReadableBytes { bytes in
                    let span = bytes.bytes
                    var at = 0
                    while let frame = try FrameScanner.next(in: span, from: at, maximumPacketSize: .max) {
                        let packet = try PacketDecoder.decode(frame, in: span, version: self.version, from: .server)
                        at = frame.end
                        if let response = self.response {
                            try response(packet)?.encode(into: &responses, version: self.version)
                        } else {
                            self.inbox.onPacket(packet)
                        }
                    }
                    return at
                }
                self.buffer.moveReaderIndex(forwardBy: at)
                self.buffer.discardReadBytes()
                if responses.readableBytes > 0 { context.writeAndFlush(self.wrapOutboundOut(responses), promise: nil) }
            } catch {
                Issue.record("the broker sent what is no packet: \(error)")
                context.close(promise: nil)
            }
        }

        func channelInactive(context: ChannelHandlerContext) {
            self.inbox.onClosed()
        }

        func errorCaught(context: ChannelHandlerContext, error: any Error) {
            context.close(promise: nil)
        }
    }
}
#endif
