import DunlinCompression
import NIOCore
import NIOEmbedded
import TestSupport
import Testing

struct ZstdStreamTests {
    @Test("each write can be decoded at once, however the stream is split", arguments: 1...5)
    func roundTrip(seed: UInt64) throws {
        var random = SplitMix64(seed: seed)
        let (bridge, broker) = (try StreamEnd(.bridge), try StreamEnd(.broker))
        defer { for end in [bridge, broker] { end.close() } }
        for size in [1, 200, 70_000, 3, 20_000] {
            let content = (0..<size).map { _ in UInt8.random(in: 0...UInt8(seed * 50), using: &random) }
            for (sender, receiver) in [(bridge, broker), (broker, bridge)] {
                let wire = try sender.send(content)
                let cut = Int.random(in: 0...wire.count, using: &random)
                #expect(try receiver.receive(wire[..<cut]) + receiver.receive(wire[cut...]) == content)
            }
        }
    }

    @Test("the bytes up to the end of CONNACK stay plain")
    func plainStart() throws {
        let (bridge, broker) = (try StreamEnd(.bridge), try StreamEnd(.broker, plainBytes: 3))
        defer { for end in [bridge, broker] { end.close() } }
        let wire = try broker.send([1, 2]) + broker.send([3, 4, 5])
        #expect(try wire.starts(with: [1, 2, 3]) && bridge.receive(wire[3...]) == [4, 5])
    }

    @Test("an endlessly expanding stream gets limited turns, and the socket is not read meanwhile")
    func expansionIsLimited() throws {
        let broker = try StreamEnd(.broker)
        defer { broker.close() }
        broker.pauses = false
        // Each block of four bytes stands for 32 KiB.
        let blocks = [[UInt8]](repeating: [0x02, 0x00, 0x04, 0x00], count: 10_000).joined()
        broker.channel.pipeline.fireChannelRead(ByteBuffer(bytes: [0x28, 0xb5, 0x2f, 0xfd, 0x00, 0x28] + blocks))
        #expect(broker.pieces.count == 16 && broker.stream.hasInput && !broker.hasFailed)
        #expect(
            broker.channel.options.last { $0.option is ChannelOptions.Types.AutoReadOption }?.value as? Bool == false
        )
    }

    @Test("a stream that asks for a larger window is refused")
    func largeWindow() throws {
        let broker = try StreamEnd(.broker)
        defer { broker.close() }
        #expect(try broker.receive([0x28, 0xb5, 0x2f, 0xfd, 0x00, 0x30, 0x08, 0x00, 0x00, 0x61]).isEmpty)
        #expect(broker.hasFailed)
    }

    @Test("undelivered compressed bytes never stand for less content than they hold")
    func offsets() {
        var offsets = CompressedOffsets()
        for _ in 0..<1000 { offsets.onWrite(content: 100, compressed: 10) }
        #expect([0, 1, 10, 11].map(offsets.content(ofLast:)) == [0, 100, 100, 200])
        for count in stride(from: 0, through: 10_000, by: 70) { #expect(offsets.content(ofLast: count) >= count * 10) }
    }
}
