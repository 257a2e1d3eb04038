import NIOCore
import NIOEmbedded
import Testing

@testable import DunlinConsole

@Suite("Messages for a page")
struct ReadPacerTests {
    private final class Reads: ChannelOutboundHandler {
        typealias OutboundIn = ByteBuffer
        var count = 0

        func read(context: ChannelHandlerContext) { self.count += 1 }
    }

    @Test(
        "after a few the next read waits a moment, after many it does not",
        arguments: [(10, 0), (ReadPacer.bulkBytes, 1)]
    )
    func paced(bytes: Int, atOnce: Int) throws {
        let reads = Reads()
        let channel = EmbeddedChannel(handlers: [reads, ReadPacer()])
        try channel.writeInbound(ByteBuffer(repeating: 0, count: bytes))
        channel.read()
        #expect(reads.count == atOnce)
        channel.embeddedEventLoop.advanceTime(by: ReadPacer.pause)
        #expect(reads.count == 1)
    }
}
