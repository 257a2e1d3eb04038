import NIOCore
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Packets in the bytes of a connection")
struct PacketFinderTests {
    private static func bytes(_ packets: [Packet]) throws -> [UInt8] {
        var buffer = ByteBuffer()
        for packet in packets { try packet.encode(into: &buffer, version: .v5) }
        return Array(buffer: buffer)
    }

    @Test("a client trace finds every packet however the byte stream is split", arguments: 0..<20 as Range<UInt64>)
    func parts(seed: UInt64) throws {
        var random = SplitMix64(seed: seed)
        let sizes = (0..<30).map { _ in [0, 1, 120, 130, 4090, 4096, 5000, 20_000].randomElement(using: &random) ?? 0 }
        let packets = sizes.map { size in
            Packet.publish(Publish(topic: "t", payload: ByteBuffer(repeating: 7, count: size)))
        }
        let whole = try packets.map { try Self.bytes([$0]) }
        let stream = Array(whole.joined())
        let gone = Int.random(in: 0..<whole[0].count, using: &random)
        var finder = PacketFinder(skipping: gone == 0 ? 0 : whole[0].count - gone)
        var found: [PacketFinder.Packet] = []
        var start = gone
        while start < stream.count {
            let end = min(stream.count, start + Int.random(in: 1...3000, using: &random))
            stream[start..<end].withUnsafeBytes { finder.take($0) { found.append($0) } }
            start = end
        }
        let expected = gone == 0 ? whole : Array(whole.dropFirst())
        #expect(found.map(\.size) == expected.map(\.count))
        #expect(found.map(\.bytes) == expected.map { Array($0.prefix(PacketFinder.keptBytes)) })
    }

    @Test("a client trace finds no further packets after an invalid Remaining Length")
    func nonsense() {
        var finder = PacketFinder()
        var count = 0
        [UInt8](repeating: 0xFF, count: 100).withUnsafeBytes { finder.take($0) { _ in count += 1 } }
        [0xC0, 0].withUnsafeBytes { (bytes: UnsafeRawBufferPointer) in finder.take(bytes) { _ in count += 1 } }
        #expect(count == 0)
    }

    @Test("a client trace resolves the topic alias of a PUBLISH to its topic, and truncates a long payload")
    func publishes() throws {
        let long = ByteBuffer(repeating: 65, count: 1000)
        var first = Publish(topic: "plant/1", payload: long, qos: .atLeastOnce, packetID: 9)
        first.properties.topicAlias = 3
        var second = Publish(topic: "", payload: ByteBuffer(string: "x"))
        second.properties.topicAlias = 3
        let bytes = try Self.bytes([.publish(first), .publish(second), .pingReq])
        var reader = PacketReader(.fromClient, .v5)
        var found: [TracedPacket] = []
        bytes.withUnsafeBytes { reader.take($0, at: 5) { found.append($0) } }
        #expect(found.map(\.type) == ["PUBLISH", "PUBLISH", "PINGREQ"])
        #expect(found.map(\.topic) == ["plant/1", "plant/1", nil])
        #expect(found[0].payload.count == TracedPacket.payloadBytesMax && found[0].payloadSize == 1000)
        #expect(found[0].qos == 1 && found[0].packetID == 9 && found[0].time == 5)
        #expect(found[1].payload == [UInt8(ascii: "x")])
    }
}
