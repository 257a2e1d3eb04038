import Protocol
import Testing

@Suite("Finding packets in bytes")
struct FrameScannerTests {
    @Test(
        "the packet scanner correctly reads Remaining Length values at the boundaries between field sizes",
        arguments: [
            (0, "30 00"), (127, "30 7F"), (128, "30 80 01"), (16_383, "30 FF 7F"), (16_384, "30 80 80 01"),
            (2_097_151, "30 FF FF 7F"), (2_097_152, "30 80 80 80 01"),
        ]
    )
    func lengths(_ length: Int, _ header: String) throws {
        let start = bytes(header)
        let input = start + [UInt8](repeating: 0, count: length)
        let frame = try #require(try scan(input))
        #expect(frame == Frame(firstByte: 0x30, start: 0, bodyStart: start.count, end: input.count))
        #expect(try scan(Array(input.dropLast())) == nil)
    }

    @Test(
        "the packet scanner waits for more bytes if the fixed header is incomplete",
        arguments: ["", "30", "30 80", "30 80 80", "30 80 80 80"]
    )
    func incompleteHeader(_ hex: String) throws {
        #expect(try scan(bytes(hex)) == nil)
    }

    @Test("a Remaining Length field longer than four bytes is refused as soon as its fourth byte is read")
    func longLength() {
        let error = outcome { () throws(ProtocolError) in try scan(bytes("30 80 80 80 80")) }.error
        #expect(error?.reason == .malformedPacket)
    }

    @Test("the packet scanner reports whether a Remaining Length is encoded in the fewest bytes possible")
    func superfluousByte() throws {
        #expect(try scan(bytes("C0 80 00"))?.hasMinimalLength == false)
        #expect(try scan(bytes("C0 80 80 80 00"))?.hasMinimalLength == false)
        #expect(try scan(bytes("C0 00"))?.hasMinimalLength == true)
    }

    @Test("a packet of type 0 is refused as malformed from its first byte alone")
    func typeZero() {
        #expect(outcome { () throws(ProtocolError) in try scan([0x0F]) }.error?.reason == .malformedPacket)
    }

    @Test("a packet above the maximum packet size is refused from its fixed header alone")
    func aboveLimit() throws {
        let error = outcome { () throws(ProtocolError) in try scan(bytes("30 FF FF FF 7F"), limit: 268_435_459) }.error
        #expect(error?.reason == .packetTooLarge)
        #expect(error?.message == "packet of 268435460 bytes exceeds the limit of 268435459")
        #expect(try scan(bytes("30 FF FF FF 7F"), limit: 268_435_460) == nil)
    }

    @Test("the maximum packet size applies to the whole packet, including its fixed header")
    func limit() throws {
        let input = bytes("30 03 0001 61")
        #expect(try scan(input, limit: 5)?.end == 5)
        #expect(outcome { () throws(ProtocolError) in try scan(input, limit: 4) }.error?.reason == .packetTooLarge)
    }

    @Test(
        "a packet is refused if one of its fields declares a length that extends past the end of the packet",
        arguments: [
            "30 7F FFFF 61", "82 7F 0001 FFFF", "10 7F 0004 4D 51 54 54 05 02 0000 FF FF FF 7F",
            "30 7F 0001 61 FF FF FF 7F",
        ]
    )
    func longFields(_ hex: String) {
        let start = bytes(hex)
        let input = start + [UInt8](repeating: 0x61, count: 129 - start.count)
        for version in [ProtocolVersion.v311, .v5] {
            if let packet = outcome({ () throws(ProtocolError) in try decode(input, version) }).value {
                // Only an MQTT 3 PUBLISH can be valid, because it has no property length and reads these bytes as
                // payload.
                #expect(version == .v311 && packet?.type == .publish)
            }
        }
    }

    @Test("the packet scanner does not return a partial packet at the end of its input")
    func wholePackets() throws {
        let input = bytes("C0 00 30 03 0001")
        #expect(try scan(input)?.end == 2)
        #expect(try scan(input, from: 2) == nil)
        #expect(try scan(input, from: input.count) == nil)
    }
}
