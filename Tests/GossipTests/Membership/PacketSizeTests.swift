import NIOCore
import Testing

@testable import Gossip

@Suite("The size of packets")
struct PacketSizeTests {
    /// The sizes of the packets that a node sends after it learns of `members` members with long tags.
    private static func sizes(members: Int, packetBytesMax: Int) -> [Int] {
        let start = NIODeadline.uptimeNanoseconds(1_000_000_000_000)
        let settings = GossipCore.Settings(
            name: "me",
            address: NodeAddress(literal: "10.0.0.1", port: 7_946)!,
            bootEpoch: 1,
            incarnation: 100,
            packetBytesMax: packetBytesMax,
            randomSeed: 1
        )
        var core = GossipCore(settings, now: start)
        var directives: [Directive] = []
        for number in 0..<members {
            let address = NodeAddress(literal: "10.0.1.\(number)", port: 7_946)!
            let alive = Alive(
                incarnation: 5,
                node: "member\(number)",
                address: address.bytes,
                port: address.port,
                meta: SerfTags.encode(["note": String(repeating: "x", count: 200)]),
                versions: [1, 5, 2, 2, 5, 5]
            )
            directives += core.onPacket(GossipMessage.alive(alive).encoded(), from: address, now: start)
        }
        for _ in 0..<200 { directives += core.onTimer(now: core.nextDeadline) }
        return directives.compactMap { if case .send(let bytes, _) = $0 { bytes.count } else { nil } }
    }

    @Test(
        "gossip packs several messages into a packet but never exceeds the size limit, in small and large clusters",
        arguments: [12, 40],
        [1_000, 1_200, 1_400, 8_000]
    )
    func limit(members: Int, packetBytesMax: Int) throws {
        let sizes = Self.sizes(members: members, packetBytesMax: packetBytesMax)
        let largest = try #require(sizes.max())
        #expect(largest <= packetBytesMax)
        // Three members with such tags fit into a thousand bytes.
        #expect(largest > min(packetBytesMax, 2_000) * 3 / 4)
    }
}
