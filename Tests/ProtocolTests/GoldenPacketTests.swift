import NIOCore
import Protocol
import TestSupport
import Testing

@Suite("Packets of the specification")
struct GoldenPacketTests {
    @Test("the bytes of each reference packet decode to the expected packet", arguments: GoldenPacket.all)
    func decoding(_ golden: GoldenPacket) throws {
        #expect(try decode(golden.input, golden.version, from: golden.sender) == golden.packet)
    }

    @Test(
        "each reference packet encodes to the bytes that the specification prescribes",
        arguments: GoldenPacket.all.filter(\.isCanonical)
    )
    func encoding(_ golden: GoldenPacket) throws {
        #expect(try encode(golden.packet, golden.version) == golden.input)
    }

    @Test("the reference packets cover every packet type of every MQTT version")
    func completeness() {
        for version in ProtocolVersion.allCases {
            let kinds = Set(GoldenPacket.all.filter { $0.version == version }.map(\.packet.type))
            #expect(kinds == Set(PacketType.allCases.filter { version == .v5 || $0 != .auth }))
        }
    }

    @Test("the decoder waits for more bytes if a reference packet is truncated", arguments: GoldenPacket.all)
    func truncated(_ golden: GoldenPacket) throws {
        for count in 0..<golden.input.count {
            #expect(try decode(Array(golden.input[..<count]), golden.version, from: golden.sender) == nil)
        }
    }

    @Test(
        "a reference packet whose Remaining Length is too small is either refused or decoded to a valid packet",
        arguments: GoldenPacket.all
    )
    func shortLength(_ golden: GoldenPacket) throws {
        for count in 0..<golden.input.count - 2 {
            var input = Array(golden.input[..<(2 + count)])
            input[1] = UInt8(count)
            #expect(Invariants.broken(by: input, golden.version, from: golden.sender) == nil, "\(count) bytes")
        }
    }

    @Test(
        "a reference packet with any one byte changed is either refused or decoded to a valid packet",
        arguments: GoldenPacket.all
    )
    func otherBytes(_ golden: GoldenPacket) {
        for index in golden.input.indices {
            var input = golden.input
            for value in TestEnvironment.scaled([0, 1, 2, 0x26, 0x7F, 0x80, 0xFF], full: Array(UInt8.min...UInt8.max)) {
                input[index] = value
                if let rule = Invariants.broken(by: input, golden.version, from: golden.sender) {
                    Issue.record("byte \(index) as \(value): \(rule)")
                }
            }
        }
    }

    @Test(
        "a reference packet read with the wrong MQTT version or sender is either refused or decoded to a valid packet",
        arguments: GoldenPacket.all
    )
    func otherSides(_ golden: GoldenPacket) {
        for version in ProtocolVersion.allCases {
            for sender in [Sender.client, .server] {
                #expect(Invariants.broken(by: golden.input, version, from: sender) == nil)
            }
        }
    }
}
