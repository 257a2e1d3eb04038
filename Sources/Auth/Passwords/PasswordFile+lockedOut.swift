package import Logging
import Support

extension PasswordFile {
    /// The maximum number of users named in warnings. A file in another program's format could otherwise flood the log.
    private static let reportedMax = 20

    /// Logs who cannot log in, why, and what to do.
    package func logLockedOut(_ path: String, _ logger: Logger) {
        for warning in self.warnings(path) { logger.warning("\(warning)") }
    }

    /// The warnings that `logLockedOut` logs.
    package func warnings(_ path: String) -> [String] {
        guard !self.users.isEmpty else { return ["\(path) contains no users; all password logins will fail"] }
        let named = self.lockedOut.prefix(Self.reportedMax).map { entry in
            """
            \(path) line \(entry.line): user '\(entry.user.logged)' cannot log in because \(entry.reason); set a \
            password with: \(ProgramName.current) passwd \(Self.shellQuoted(path)) \(Self.shellQuoted(entry.user.logged))
            """
        }
        let rest = self.lockedOut.count - Self.reportedMax
        return named + (rest > 0 ? ["\(path): \(rest) more users cannot log in for similar reasons"] : [])
    }

    private static func shellQuoted(_ text: String) -> String {
        let isPlain = text.utf8.allSatisfy { byte in
            switch byte {
            case UInt8(ascii: "a")...UInt8(ascii: "z"), UInt8(ascii: "A")...UInt8(ascii: "Z"): true
            case UInt8(ascii: "-")...UInt8(ascii: "9"), UInt8(ascii: "_"), UInt8(ascii: "@"): true
            default: false
            }
        }
        return isPlain ? text : "'" + text.replacing("'", with: "'\\''") + "'"
    }
}
