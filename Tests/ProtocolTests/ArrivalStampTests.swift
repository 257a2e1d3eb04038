import NIOCore
import Testing

@testable import Protocol

@Suite("Arrival stamps")
struct ArrivalStampTests {
    private static func values(at milliseconds: UInt64 = 0, clientID: String? = nil) throws -> [String] {
        var buffer = ByteBuffer()
        ArrivalStamp(milliseconds: milliseconds, clientID: clientID, userName: nil).write(to: &buffer)
        let properties = try Properties(validated: 0..<buffer.readableBytes, in: buffer.readableBytesSpan)
        return properties.userProperties.map(\.value)
    }

    private static func others(in properties: [UInt8]) -> [UInt8] {
        var buffer = ByteBuffer()
        _ = properties.withUnsafeBytes { ArrivalStamp.copyOthers(from: $0, to: &buffer) }
        return Array(buffer.readableBytesView)
    }

    @Test(
        "the time is in RFC 3339 with milliseconds",
        arguments: [
            (0 as UInt64, "1970-01-01T00:00:00.000Z"), (951_868_799_999, "2000-02-29T23:59:59.999Z"),
            (1_798_761_600_007, "2027-01-01T00:00:00.007Z"), (4_107_542_400_000, "2100-03-01T00:00:00.000Z"),
            (UInt64.max, "9999-12-31T23:59:59.999Z"),
        ]
    )
    func time(milliseconds: UInt64, text: String) throws {
        #expect(try Self.values(at: milliseconds) == [text])
    }

    @Test("a name is omitted if it is empty, too long or has a character that subscribers may reject")
    func names() throws {
        for name in ["", "a\0", "a\n", "\u{85}", "\u{FFFF}", String(repeating: "a", count: 65_536)] {
            #expect(try Self.values(clientID: name).count == 1)
        }
        #expect(try Self.values(clientID: "Pr\u{FC}fstand 4").last == "Pr\u{FC}fstand 4")
    }

    @Test("removing a stamp leaves all other properties, and reads no further than truncated bytes")
    func removal() {
        var stamp = ByteBuffer()
        ArrivalStamp(milliseconds: 1, clientID: "c", userName: "u").write(to: &stamp)
        let before: [UInt8] = [0x01, 1, 0x0B, 0xA6, 0x26, 0x09, 0, 2, 0x26, 0]
        let after: [UInt8] = [0x26, 0, 11] + Array("dunlin-loop".utf8) + [0, 1, 0x61]
        let all = before + Array(stamp.readableBytesView) + after
        #expect(Self.others(in: all) == before + after)
        for count in all.indices { #expect(Self.others(in: Array(all[..<count])).count <= count) }
    }
}
