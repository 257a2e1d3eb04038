import Testing

@testable import Gossip

@Suite("Serf's message formats")
struct SerfFormTests {
    @Test("join and leave intents are encoded as Serf agents encode them")
    func intents() {
        let leave = SerfIntent(kind: .leave, node: "s2", time: 2)
        #expect(leave.encoded().hex == "0083a54c54696d6502a44e6f6465a27332a55072756e65c2")
        #expect(SerfIntent(payload: leave.encoded()) == leave)
        let join = SerfIntent(kind: .join, node: "s2", time: 300)
        #expect(SerfIntent(payload: join.encoded()) == join)
    }

    @Test("of the captured Serf messages, only joins and leaves decode as intents")
    func others() {
        for packet in GoldenPacket.datagrams where packet.id.hasPrefix("user-") {
            let isIntent = packet.id == "user-serf-leave" || packet.id == "user-serf-join"
            guard let messages = try? PacketCodec.decode(packet.bytes).messages,
                case .user(let payload)? = messages.first
            else { continue }
            #expect((SerfIntent(payload: payload) != nil) == isIntent, "\(packet.id)")
        }
    }

    @Test("Lamport clocks are decoded from a Serf agent's push/pull state, and survive encoding and decoding")
    func clock() throws {
        let packet = try #require(GoldenPacket.streams.first { $0.id == "tcp-pushpull-3nodes" })
        var decoder = StreamDecoder()
        guard case .pushPull(let exchange)? = try decoder.receive(packet.bytes) else {
            Issue.record("no push/pull")
            return
        }
        #expect(SerfClocks(userState: exchange.userState).members == 2)
        let clocks = SerfClocks(members: 77, events: 300, queries: 70_000)
        #expect(SerfClocks(userState: clocks.userState) == clocks)
        #expect(SerfClocks(userState: [2, 0xff]) == SerfClocks())
        #expect(SerfClocks(userState: []) == SerfClocks())
        #expect(SerfClocks().userState == [])
    }

    @Test(
        "node metadata is decoded into the same tags as a Serf agent would read",
        arguments: [
            ("", [:]), ("ff80", [:]), ("ff81a4726f6c65a3757064", ["role": "upd"]),
            ("0102036d", ["role": "\u{1}\u{2}\u{3}m"]),
            ("ff81a472", [:]), ("ffc1", [:]),
        ] as [(String, [String: String])]
    )
    func tags(hex: String, tags: [String: String]) {
        #expect(SerfTags.decode([UInt8](hex: hex)) == tags)
    }

    @Test("forty Serf tags of varying length survive a round trip, and their order does not affect the encoding")
    func roundTrip() {
        let tags = Dictionary(uniqueKeysWithValues: (0..<40).map { ("key\($0)", String(repeating: "ä", count: $0)) })
        #expect(SerfTags.decode(SerfTags.encode(tags)) == tags)
        #expect(SerfTags.encode(tags) == SerfTags.encode(Dictionary(uniqueKeysWithValues: tags.reversed())))
    }

    @Test(
        "private addresses are distinguished from public ones",
        arguments: [
            ("10.0.0.1", true), ("8.8.8.8", false), ("fd00::1", true), ("2001:db8::1", false),
            ("::ffff:10.0.0.1", true), ("::ffff:8.8.8.8", false),
        ]
    )
    func privateRanges(literal: String, isPrivate: Bool) throws {
        #expect(try #require(NodeAddress(literal: literal, port: 1)).isPrivate == isPrivate)
    }
}
