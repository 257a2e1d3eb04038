import NIOCore
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Shedding buffered packets")
struct PacketSheddingTests {
    private func buffer(_ packets: [Packet], _ version: ProtocolVersion = .v5) throws -> ByteBuffer {
        var buffer = ByteBuffer()
        for packet in packets { try packet.encode(into: &buffer, version: version) }
        return buffer
    }

    private func shed(
        _ buffer: ByteBuffer,
        head: Int = 0,
        version: ProtocolVersion = .v5,
        keepBytes: Int
    ) -> (kept: ByteBuffer, count: Int) {
        var buffer = buffer
        let count = PacketShedding.shed(&buffer, head: head, version: version, keepBytes: keepBytes)
        return (buffer, count)
    }

    private let packets: [Packet] = [
        .message("t", "1"), .ack(Ack(.pubAck, packetID: 1)), .message("t", "2"),
        .message("t", "3", .atLeastOnce, id: 2),
        .message("t", "4"), .pingResp,
    ]

    @Test(
        "an overfull send buffer drops its oldest QoS 0 messages, and no more than necessary",
        arguments: [ProtocolVersion.v311, .v5]
    )
    func oldest(version: ProtocolVersion) throws {
        let all = try self.buffer(self.packets, version)
        let size = try self.buffer([self.packets[0]], version).readableBytes
        let one = self.shed(all, version: version, keepBytes: all.readableBytes - 1)
        #expect(one.count == 1)
        let expected = try self.buffer(Array(self.packets.dropFirst()), version)
        #expect(one.kept == expected)
        let two = self.shed(all, version: version, keepBytes: all.readableBytes - size - 1)
        #expect(two.count == 2)
        let none = self.shed(all, version: version, keepBytes: all.readableBytes)
        #expect(none.count == 0 && none.kept == all)
    }

    @Test("an overfull send buffer never drops packets other than QoS 0 messages")
    func others() throws {
        let (kept, count) = self.shed(try self.buffer(self.packets), keepBytes: 0)
        #expect(count == 3)
        let expected = try self.buffer([self.packets[1], self.packets[3], self.packets[5]])
        #expect(kept == expected)
    }

    @Test("an overfull send buffer never drops the remainder of a partly sent packet", arguments: 1..<5)
    func head(sent: Int) throws {
        var buffer = try self.buffer(self.packets)
        let first = try self.buffer([self.packets[0]]).readableBytes
        #expect(PacketShedding.packetStart(in: buffer, head: 0, atOrAfter: sent) == first)
        buffer.moveReaderIndex(forwardBy: sent)
        let (kept, count) = self.shed(buffer, head: first - sent, keepBytes: 0)
        #expect(count == 2)
        #expect(
            kept.readableBytesView.prefix(first - sent).elementsEqual(buffer.readableBytesView.prefix(first - sent))
        )
        let rest = kept.getSlice(at: kept.readerIndex + first - sent, length: kept.readableBytes - (first - sent))
        let expected = try self.buffer([self.packets[1], self.packets[3], self.packets[5]])
        #expect(rest == expected)
    }

    @Test("an overfull send buffer keeps a message that defines a topic alias, but drops messages that only use one")
    func alias() throws {
        var properties = Properties()
        properties.topicAlias = 3
        let packets: [Packet] = [
            .message("t", "1", properties: properties), .message("", "2", properties: properties), .message("u", "3"),
        ]
        let (kept, count) = self.shed(try self.buffer(packets), keepBytes: 0)
        #expect(count == 2)
        let expected = try self.buffer([packets[0]])
        #expect(kept == expected)
    }

    @Test("when a send buffer frees the memory of dropped packets, its remaining packets stay intact")
    func givenBack() throws {
        let size = 8192
        let payloads = (0..<1024).map { index in String(repeating: "\(index % 10)", count: size) }
        var buffer = try self.buffer(payloads.map { .message("t", $0) })
        for keepBytes in [7 << 20, 5 << 20, 1 << 20, 64 * 1024] {
            let before = buffer
            let count = PacketShedding.shed(&buffer, head: 0, version: .v5, keepBytes: keepBytes)
            #expect(count > 0 && buffer.readableBytes <= keepBytes && buffer.readableBytes > keepBytes - size - 16)
            let expected = before.getSlice(at: before.writerIndex - buffer.readableBytes, length: buffer.readableBytes)
            PacketShedding.releaseMemory(&buffer)
            #expect(buffer == expected)
            #expect((buffer.readerIndex == 0) == (keepBytes == 1 << 20))
        }
        try Packet.pingResp.encode(into: &buffer, version: .v5)
        #expect(PacketShedding.shed(&buffer, head: 0, version: .v5, keepBytes: 0) == 7)
        #expect(try buffer == self.buffer([.pingResp]))
    }
}
