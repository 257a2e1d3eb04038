#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Bytes as base64 text. (RFC 4648)
package enum Base64 {
    package static func encode(_ bytes: [UInt8]) -> String { Data(bytes).base64EncodedString() }

    /// Decodes base64 text; nil if it is invalid.
    package static func decode(_ text: some StringProtocol) -> [UInt8]? {
        Data(base64Encoded: String(text)).map { Array($0) }
    }

    /// Encodes with the URL-safe alphabet and without padding. (Section 5)
    package static func encodeForURLs(_ bytes: [UInt8]) -> String {
        String(self.encode(bytes).prefix { $0 != "=" }.map { $0 == "+" ? "-" : $0 == "/" ? "_" : $0 })
    }

    package static func decodeForURLs(_ text: String) -> [UInt8]? {
        let digits = String(text.map { $0 == "-" ? "+" : $0 == "_" ? "/" : $0 })
        return self.decode(digits + String(repeating: "=", count: (4 - digits.utf8.count % 4) % 4))
    }
}
