#if canImport(Glibc)
import Glibc
#else
import Darwin
#endif

/// Reads test options from environment variables, and writes unbuffered diagnostics.
package enum TestEnvironment {
    package static func text(_ name: String) -> String? { getenv(name).map { String(cString: $0) } }

    package static func number(_ name: String) -> UInt64? { Self.text(name).flatMap { UInt64($0) } }

    /// Whether this is a run of `scripts/test --full`.
    package static var isFull: Bool { Self.text("DUNLIN_FULL") == "1" }

    /// Chooses a count or size for the current test tier.
    package static func scaled<Value>(_ standard: Value, full: Value) -> Value { Self.isFull ? full : standard }

    /// Writes a line to standard error without buffering, so that it is not lost if the process crashes.
    package static func say(_ line: String) {
        let bytes = Array("\(line)\n".utf8)
        var rest = bytes[...]
        while !rest.isEmpty {
            let count = rest.withUnsafeBytes { write(STDERR_FILENO, $0.baseAddress, $0.count) }
            guard count > 0 else { return }
            rest = rest.dropFirst(count)
        }
    }
}
