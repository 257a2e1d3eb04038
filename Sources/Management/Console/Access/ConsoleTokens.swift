import Crypto
import Protocol
import Support

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// The tokens of a token file. Only hashes are stored and compared, so a lookup's timing reveals nothing about a token.
struct ConsoleTokens: Sendable, Equatable {
    static let lengthMin = 32
    static let fileBytesMax = 1024 * 1024

    private var principals: [SecretHash: ConsolePrincipal] = [:]

    init() {}

    /// - Parameter text: lines with a permission, a token and optionally `# NAME`. Empty lines and those that begin with `#` do not count.
    /// - Throws: `ConsoleFileError` that names the line, but never a token.
    init(_ text: String) throws(ConsoleFileError) {
        for (index, line) in text.split(omittingEmptySubsequences: false, whereSeparator: \.isNewline).enumerated() {
            let words = line.split(whereSeparator: \.isWhitespace)
            guard let first = words.first, !first.hasPrefix("#") else { continue }
            let hash = SecretHash(words.dropFirst().first ?? "")
            var principal: ConsolePrincipal =
                self.principals[hash]
                ?? ConsolePrincipal(permission: .metrics, name: "a token", label: hash.fingerprint)
            guard words.count == 2 || words.count > 3 && words[2] == "#", Self.add(String(first), to: &principal) else {
                let names: [String] = ConsolePermission.allCases.map(\.rawValue) + ConsoleScope.allCases.map(\.rawValue)
                throw ConsoleFileError(
                    line: index + 1,
                    """
                    must contain a permission (\(names.joined(separator: ", ")) or publish:FILTER), a space and a token \
                    of at least \(Self.lengthMin) characters, optionally followed by ' # NAME'
                    """
                )
            }
            guard words[1].utf8.count >= Self.lengthMin else {
                throw ConsoleFileError(
                    line: index + 1,
                    """
                    has a token shorter than \(Self.lengthMin) characters; create one with "\(ProgramName.current) key \
                    generate"
                    """
                )
            }
            if words.count > 3 { principal.label = words[3...].joined(separator: " ") }
            self.principals[hash] = principal
        }
    }

    /// - Returns: false if the permission is invalid.
    private static func add(_ name: String, to principal: inout ConsolePrincipal) -> Bool {
        if let permission = ConsolePermission(rawValue: name) {
            principal.permission = max(principal.permission, permission)
            return true
        }
        let hasFilter: Bool = name.hasPrefix("publish:")
        let filter: String = hasFilter ? String(name.trimmingPrefix("publish:")) : "#"
        guard let scope: ConsoleScope = hasFilter ? .publish : ConsoleScope(rawValue: name),
            TopicFilter.isValid(filter)
        else { return false }
        principal.scopes.insert(scope)
        if scope == .publish { principal.publishFilters.append(Array(filter.utf8)) }
        return true
    }

    subscript(token: some StringProtocol) -> ConsolePrincipal? { self.principals[SecretHash(token)] }
}

/// The hash of a random secret, as a dictionary key.
struct SecretHash: Hashable, Codable, Sendable {
    private let bytes: Data

    var text: String { self.bytes.base64EncodedString() }

    /// The first eight digits that `sha256sum` prints for the secret.
    var fingerprint: String { self.bytes.prefix(4).map { $0.paddedHex() }.joined() }

    init(_ secret: some StringProtocol) {
        self.bytes = Data(SHA256.hash(data: Data(secret.utf8)))
    }
}

/// An error in a token file.
struct ConsoleFileError: Error, CustomStringConvertible {
    var line: Int
    var reason: String

    init(line: Int, _ reason: String) {
        self.line = line
        self.reason = reason
    }

    var description: String { "line \(self.line) \(self.reason)" }
}
