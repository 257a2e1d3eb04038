import DunlinCompression
import NIOCore
import NIOEmbedded
import TestSupport
import Testing

/// One end of a compressed connection, whose reader pauses after every piece.
final class StreamEnd: ChannelInboundHandler {
    typealias InboundIn = ByteBuffer

    let channel = EmbeddedChannel()
    let stream: ZstdStreamHandler
    var pieces: [ByteBuffer] = []
    var hasFailed = false
    var pauses = true

    init(_ role: ZstdStreamHandler.Role, plainBytes: Int = 0) throws {
        self.stream = try ZstdStreamHandler(role, plainBytes: plainBytes, isReading: true)
        try self.channel.pipeline.syncOperations.addHandlers(self.stream, self)
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        self.pieces.append(Self.unwrapInboundIn(data))
        if self.pauses { self.stream.setReading(false) }
    }

    func errorCaught(context: ChannelHandlerContext, error: any Error) { self.hasFailed = true }

    func send(_ bytes: [UInt8]) throws -> [UInt8] {
        try self.channel.writeOutbound(ByteBuffer(bytes: bytes))
        return try self.channel.readOutbound(as: ByteBuffer.self).map { Array(buffer: $0) } ?? []
    }

    /// Stops reading at about `bytesMax`.
    func receive(_ bytes: some Sequence<UInt8>, bytesMax: Int = .max) throws -> [UInt8] {
        self.channel.pipeline.fireChannelRead(ByteBuffer(bytes: bytes))
        var output: [UInt8] = []
        repeat {
            try StreamFuzzTarget.require(self.pieces.count <= 1, "a paused reader got more")
            for piece in exchange(&self.pieces, with: []) {
                try StreamFuzzTarget.require(piece.readableBytes <= 16 << 10, "a piece is too large")
                output += piece.readableBytesView
            }
            self.stream.setReading(true)
            self.channel.embeddedEventLoop.advanceTime(by: .milliseconds(1))
        } while (self.stream.hasInput || !self.pieces.isEmpty) && output.count < bytesMax
        return output
    }

    func close() { _ = try? self.channel.finish() }
}

/// The fuzz target reads each input as the stream that follows CONNACK.
@Suite("Fuzz target for compressed connections")
struct StreamFuzzTarget: FuzzTarget {
    @Test("the fuzz target for compressed connections passes on its seeds")
    func corpus() throws { try Self.checkCorpus() }

    static func seeds() throws -> [[UInt8]] {
        let texts = [
            "a", String(repeating: "plant/pump/flow 310.2 ", count: 3000), (0..<500).map(String.init).joined(),
        ]
        return try texts.map { text in
            let end = try StreamEnd(.bridge)
            defer { end.close() }
            return try end.send(Array(text.utf8)) + end.send(Array(text.utf8.reversed()))
        }
    }

    static func run(_ input: [UInt8]) throws -> Bool {
        let (whole, split) = (try StreamEnd(.broker), try StreamEnd(.broker))
        defer { for end in [whole, split] { end.close() } }
        let limit = 1 << 18
        let output = try whole.receive(input, bytesMax: limit)
        guard !whole.hasFailed, output.count < limit else { return false }
        let halves = [input.prefix(input.count / 2), input.dropFirst(input.count / 2)]
        let other = try halves.flatMap { try split.receive($0, bytesMax: limit) }
        // zstd checks a frame's window only if it cannot decode the frame at once.
        try Self.require(split.hasFailed || other == output, "the output depends on how the input is split")
        return true
    }
}
