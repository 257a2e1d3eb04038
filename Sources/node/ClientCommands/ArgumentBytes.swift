/// Carries arbitrary bytes through the argument parser, which accepts only strings.
///
/// Each byte is represented by the Unicode scalar with the same value.
enum ArgumentBytes {
    static func encode(_ bytes: [UInt8]) -> String {
        String(decoding: bytes.map { UInt16($0) }, as: UTF16.self)
    }

    static func decode(_ text: String) -> [UInt8] {
        text.utf16.map { UInt8(truncatingIfNeeded: $0) }
    }
}
