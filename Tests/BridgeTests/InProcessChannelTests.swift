import LocalBroker
import NIOCore
import NIOEmbedded
import Testing

@Suite("In-process channels")
struct InProcessChannelTests {
    private final class End: ChannelInboundHandler {
        typealias InboundIn = ByteBuffer

        let channel: InProcessChannel
        var events: [String] = []
        var onRead: (ByteBuffer) -> Void = { _ in }

        init(_ channel: InProcessChannel) throws {
            self.channel = channel
            try channel.pipeline.syncOperations.addHandler(self)
        }

        func send(_ text: String) { self.channel.writeAndFlush(ByteBuffer(string: text), promise: nil) }

        func write(_ text: String) {
            self.channel.write(ByteBuffer(string: text)).assumeIsolated().whenComplete { result in
                self.events.append((try? result.get()) == nil ? "failed" : "written")
            }
        }

        func setAutoRead(_ isOn: Bool) throws { try self.channel.syncOptions?.setOption(.autoRead, value: isOn) }

        func channelRead(context: ChannelHandlerContext, data: NIOAny) {
            self.events.append(String(buffer: self.unwrapInboundIn(data)))
            self.onRead(self.unwrapInboundIn(data))
        }

        func channelWritabilityChanged(context: ChannelHandlerContext) {
            self.events.append(context.channel.isWritable ? "writable" : "full")
        }

        func channelInactive(context: ChannelHandlerContext) { self.events.append("inactive") }
        func handlerRemoved(context: ChannelHandlerContext) { self.onRead = { _ in } }
    }

    /// Runs `body` with a pair of connected channels, and checks that closing one end releases both.
    private func withPair(activates: Bool = true, _ body: (End, End, EmbeddedEventLoop) throws -> Void) throws {
        let loop = EmbeddedEventLoop()
        weak var first: InProcessChannel?
        weak var second: InProcessChannel?
        do {
            let pair = InProcessChannel.pair(on: loop)
            (first, second) = (pair.0, pair.1)
            let (a, b) = (try End(pair.0), try End(pair.1))
            a.channel.activate()
            if activates { b.channel.activate() }
            try body(a, b, loop)
            a.channel.close(promise: nil)
            loop.run()
        }
        #expect(first == nil && second == nil)
    }

    @Test("an in-process channel delivers flushed writes asynchronously as one read, and holds back unflushed writes")
    func delivery() throws {
        try self.withPair { a, b, loop in
            a.send("1")
            a.send("2")
            a.write("3")
            #expect(b.events.isEmpty)
            loop.run()
            #expect(b.events == ["12"] && a.events.isEmpty)
            a.channel.flush()
            loop.run()
            #expect(b.events == ["12", "3"] && a.events == ["written"])
        }
    }

    @Test("an in-process channel does not overwrite a buffer that its reader keeps")
    func keptBuffers() throws {
        try self.withPair { a, b, loop in
            var kept: [ByteBuffer] = []
            b.onRead = { buffer in
                kept.append(buffer)
                if kept.count < 4 { a.send("\(kept.count)") }
            }
            a.send("0")
            loop.run()
            #expect(kept.map { String(buffer: $0) } == ["0", "1", "2", "3"])
        }
    }

    @Test(
        "an in-process channel delivers bytes only after activation, and does not leak if it is never activated",
        arguments: [true, false]
    )
    func activation(activates: Bool) throws {
        try self.withPair(activates: false) { a, b, loop in
            a.send("1")
            loop.run()
            #expect(b.events.isEmpty)
            if activates { b.channel.activate() }
            loop.run()
            #expect(b.events == (activates ? ["1"] : []))
        }
    }

    @Test("without autoRead, an in-process channel delivers once for each call of read()")
    func manualReads() throws {
        try self.withPair { a, b, loop in
            a.send("1")
            try b.setAutoRead(false)
            loop.run()
            #expect(b.events.isEmpty)
            b.channel.read()
            loop.run()
            a.send("2")
            loop.run()
            #expect(b.events == ["1"])
        }
    }

    @Test("an in-process channel above its high-water mark is unwritable until its peer reads")
    func backpressure() throws {
        try self.withPair { a, b, loop in
            try a.channel.syncOptions?.setOption(.writeBufferWaterMark, value: .init(low: 2, high: 4))
            try b.setAutoRead(false)
            a.send("1234")
            #expect(a.channel.isWritable)
            a.write("5")
            a.channel.flush()
            loop.run()
            let buffered = try a.channel.syncOptions?.getOption(.bufferedWritableBytes)
            #expect(a.events == ["full"] && buffered == 5)
            try b.setAutoRead(true)
            loop.run()
            #expect(a.events == ["full", "written", "writable"] && b.events == ["12345"])
        }
    }

    @Test(
        "when an in-process channel closes, its paused peer still receives the flushed bytes",
        arguments: [CloseMode.all, .output]
    )
    func close(mode: CloseMode) throws {
        try self.withPair { a, b, loop in
            try b.setAutoRead(false)
            a.send("1")
            a.write("2")
            a.channel.close(mode: mode, promise: nil)
            a.send("3")
            #expect(b.events.isEmpty)
            loop.run()
            #expect(a.events == ["failed", "inactive"] && b.events == ["1", "inactive"])
        }
    }

    @Test("an in-process channel that flushes and closes while its peer is reading still delivers the flushed bytes")
    func closeDuringRead() throws {
        try self.withPair { a, b, loop in
            b.onRead = { _ in
                a.send("2")
                a.channel.close(promise: nil)
            }
            a.send("1")
            loop.run()
            #expect(a.events == ["inactive"] && b.events == ["1", "2", "inactive"])
        }
    }
}
