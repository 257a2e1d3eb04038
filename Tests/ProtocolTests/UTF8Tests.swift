import NIOCore
import Protocol
import TestSupport
import Testing

@Suite("UTF-8 text")
struct UTF8Tests {
    private static func isValid(_ input: [UInt8]) -> Bool {
        outcome { () throws(ProtocolError) in
            try UTF8Validation.validate(input.span.bytes, 0..<input.count)
        }.error == nil
    }

    @Test(
        "well-formed UTF-8 is accepted at any offset in a string",
        arguments: [
            "", "41", "7F", "01", "C2 80", "DF BF", "E0 A0 80", "ED 9F BF", "EE 80 80", "EF BB BF", "EF BF BF",
            "F0 90 80 80", "F4 8F BF BF",
        ]
    )
    func wellFormed(_ hex: String) {
        for padding in 0..<9 {
            let filler = [UInt8](repeating: 0x61, count: padding)
            #expect(Self.isValid(filler + bytes(hex) + filler))
        }
    }

    @Test(
        "a string is refused if it contains NUL or ill-formed UTF-8 at any position",
        arguments: [
            "00", "80", "BF", "C0 80", "C1 BF", "C2", "C2 41", "E0 80 80", "E0 9F BF", "E2 82", "ED A0 80", "ED BF BF",
            "F0 80 80 80", "F0 8F BF BF", "F0 9F A6", "F4 90 80 80", "F5 80 80 80", "FE", "FF", "E2 41 80",
        ]
    )
    func illFormed(_ hex: String) {
        for padding in 0..<9 {
            let filler = [UInt8](repeating: 0x61, count: padding)
            #expect(!Self.isValid(filler + bytes(hex) + filler))
            #expect(!Self.isValid(filler + bytes(hex)))
        }
    }

    @Test("a control character or Unicode noncharacter is detected at any position in a topic name")
    func disallowedCharacters() {
        let planes = (0...16).flatMap { (plane: UInt32) in (0xFFFC...0xFFFF).map { plane << 16 | $0 } }
        let values: [UInt32] = Array(1...0x100) + Array(0xFDC0...0xFDFF) + [0x7FF, 0x800, 0xFEFF, 0x1F600] + planes
        for scalar in values.compactMap({ Unicode.Scalar($0) }) where scalar != "+" && scalar != "#" {
            let expected = scalar.properties.generalCategory == .control || scalar.properties.isNoncharacterCodePoint
            for before in 0...17 {
                for after in [0, 1, 8] {
                    let topic =
                        [UInt8](repeating: 0x7E, count: before) + scalar.utf8 + repeatElement(0x20, count: after)
                    let found = topic.withUnsafeBytes { TopicName.hasDisallowedCharacter($0) }
                    if found != expected { Issue.record("\(topic)") }
                }
            }
        }
    }

    @Test("UTF-8 validation of every two-byte sequence agrees with the standard library, except for NUL")
    func twoBytes() {
        for first in UInt8.min...UInt8.max {
            for second in UInt8.min...UInt8.max {
                let input = [first, second]
                let expected = String(validating: input, as: UTF8.self) != nil && !input.contains(0)
                if Self.isValid(input) != expected { Issue.record("\(input)") }
            }
        }
    }

    @Test("UTF-8 validation of random multi-byte sequences agrees with the standard library, except for NUL")
    func randomText() {
        var random = SplitMix64(seed: 11)
        let bounds: [UInt8] = [
            0x00, 0x41, 0x7F, 0x80, 0x8F, 0x90, 0x9F, 0xA0, 0xBF, 0xC1, 0xC2, 0xDF, 0xE0, 0xED, 0xEF,
        ]
        let leads: [UInt8] = [0xE0, 0xE1, 0xEC, 0xED, 0xEE, 0xF0, 0xF1, 0xF3, 0xF4, 0xF5]
        for _ in 0..<50_000 {
            let input =
                [leads[Int.random(in: 0..<leads.count, using: &random)]]
                + (0..<Int.random(in: 1...4, using: &random)).map { _ in
                    bounds[Int.random(in: 0..<bounds.count, using: &random)]
                }
            let expected = String(validating: input, as: UTF8.self) != nil && !input.contains(0)
            if Self.isValid(input) != expected { Issue.record("\(input)") }
        }
    }

    @Test("a byte order mark at the start of a topic is preserved when a PUBLISH is decoded")
    func byteOrderMark() throws {
        let input = bytes("30 06 0004 EF BB BF 61")
        guard case .publish(let publish)? = try decode(input, .v311) else {
            Issue.record("not a PUBLISH")
            return
        }
        #expect(Array(publish.topic.utf8) == [0xEF, 0xBB, 0xBF, 0x61])
    }
}

@Suite("Variable byte integers")
struct VariableByteIntegerTests {
    @Test(
        "variable byte integers encode to the bytes in table 1-1 of the MQTT specification",
        arguments: [
            (0, "00"), (127, "7F"), (128, "80 01"), (16_383, "FF 7F"), (16_384, "80 80 01"), (2_097_151, "FF FF 7F"),
            (2_097_152, "80 80 80 01"), (268_435_455, "FF FF FF 7F"),
        ]
    )
    func table(_ value: Int, _ hex: String) {
        var buffer = ByteBuffer()
        VariableByteInteger.write(value, into: &buffer)
        #expect(Array(buffer: buffer) == bytes(hex))
        #expect(VariableByteInteger.encodedLength(value) == bytes(hex).count)
    }
}
