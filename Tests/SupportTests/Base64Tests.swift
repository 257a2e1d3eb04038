import Support
import Testing

@Suite("Base64")
struct Base64Tests {
    @Test(
        "bytes encode to the expected standard and URL-safe base64 text, and decode back unchanged",
        arguments: [
            ([], "", ""), ([0xFB], "+w==", "-w"), ([0xFB, 0xFF], "+/8=", "-_8"), ([0xFB, 0xFF, 0xBF], "+/+/", "-_-_"),
        ] as [([UInt8], String, String)]
    )
    func forms(bytes: [UInt8], plain: String, forURLs: String) {
        #expect(Base64.encode(bytes) == plain)
        #expect(Base64.decode(plain) == bytes)
        #expect(Base64.encodeForURLs(bytes) == forURLs)
        #expect(Base64.decodeForURLs(forURLs) == bytes)
    }

    @Test("base64 text with characters outside the alphabet is rejected", arguments: ["ab!c", "ä"])
    func others(text: String) {
        #expect(Base64.decode(text) == nil)
        #expect(Base64.decodeForURLs(text) == nil)
    }
}
