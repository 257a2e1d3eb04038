import Protocol
import Testing

@Suite("Views of UNSUBSCRIBE")
struct UnsubscribeViewTests {
    private static func view(_ input: [UInt8], _ version: ProtocolVersion) throws -> UnsubscribeView {
        let frame = try #require(try scan(input))
        return try UnsubscribeView(frame: frame, in: input.span.bytes, version: version)
    }

    @Test("the view of an UNSUBSCRIBE gives its filters in order")
    func filters() throws {
        let input = bytes("A2 12 1234 07 26 0001 6B 0001 76 0003 61 2F 2B 0001 23 FF")
        let view = try Self.view(input, .v5)
        #expect(view.packetID == 0x1234)
        #expect(view.properties == 5..<12)
        var remaining = view.filters
        var found: [[UInt8]] = []
        while let filter = remaining.next(in: input.span.bytes) { found.append(Array(input[filter])) }
        #expect(found == [Array("a/+".utf8), Array("#".utf8)])
    }

    @Test(
        "an UNSUBSCRIBE with wrong flags, a missing or invalid filter, or trailing bytes is refused",
        arguments: ["A0 05 0001 0001 61", "A2 02 0001", "A2 09 0001 0001 61 0002 23 61", "A2 06 0001 0001 61 00"]
    )
    func refused(text: String) throws {
        #expect(throws: ProtocolError.self) { try Self.view(bytes(text), .v311) }
    }
}
