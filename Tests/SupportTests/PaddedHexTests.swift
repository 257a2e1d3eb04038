import Support
import Testing

@Suite("Padded hexadecimal numbers")
struct PaddedHexTests {
    @Test("an integer formatted as padded hexadecimal has two digits for each byte of its type")
    func width() {
        #expect(UInt8(0).paddedHex() == "00")
        #expect(UInt8(0xA).paddedHex(uppercase: true) == "0A")
        #expect(UInt32(0x1F600).paddedHex() == "0001f600")
        #expect(UInt64.max.paddedHex() == "ffffffffffffffff")
    }
}
