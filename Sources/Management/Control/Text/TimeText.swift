#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Formats times in responses: ISO 8601 with milliseconds, in UTC.
package enum TimeText {
    private static let style = Date.ISO8601FormatStyle(includingFractionalSeconds: true)

    /// - Parameter milliseconds: since the Unix epoch.
    package static func of(milliseconds: UInt64) -> String {
        self.of(Date(timeIntervalSince1970: Double(milliseconds) / 1000))
    }

    /// Also accepts times without milliseconds. Nil if the text is not a time, or is before the Unix epoch.
    static func milliseconds(of text: String) -> UInt64? {
        // RFC 3339 also allows lowercase letters, and another separator between the date and the time.
        let text: String = (text.prefix(10) + "T" + text.dropFirst(11)).uppercased()
        let time: Date? = (try? Self.style.parse(text)) ?? (try? Date.ISO8601FormatStyle().parse(text))
        return time.flatMap { UInt64(exactly: ($0.timeIntervalSince1970 * 1_000).rounded()) }
    }

    /// The system clock, in milliseconds since the Unix epoch.
    package static var now: UInt64 { UInt64(max(0, Date().timeIntervalSince1970 * 1_000)) }

    static func of(_ time: Date) -> String { time.formatted(Self.style) }
}

/// Formats payloads in responses.
package enum PayloadText {
    /// Returns the bytes as text, or nil if they are not valid UTF-8.
    ///
    /// - Parameter isTruncated: more bytes follow, so that the last character may be incomplete.
    package static func text(_ bytes: [UInt8], isTruncated: Bool) -> String? {
        for missing in 0...(isTruncated ? min(3, bytes.count) : 0) {
            if let text = String(validating: bytes.dropLast(missing), as: UTF8.self) { return text }
        }
        return nil
    }
}
