import Crypto

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// The tokens of a file. Only their hashes are kept, which are compared: how long that takes tells nothing of a token.
struct ConsoleTokens: Sendable, Equatable {
    static let lengthMin = 32
    static let fileBytesMax = 1024 * 1024

    private var rights: [SecretHash: ConsoleRight] = [:]

    init() {}

    /// - Parameter text: lines with a right and a token. Empty lines and those that begin with `#` do not count.
    /// - Throws: `ConsoleFileError` that names the line, but never a token.
    init(_ text: String) throws(ConsoleFileError) {
        for (index, line) in text.split(omittingEmptySubsequences: false, whereSeparator: \.isNewline).enumerated() {
            let words = line.split(whereSeparator: \.isWhitespace)
            guard let first = words.first, !first.hasPrefix("#") else { continue }
            guard words.count == 2, let right = ConsoleRight(rawValue: String(first)) else {
                throw ConsoleFileError(
                    line: index + 1,
                    """
                    must contain a permission (\(ConsoleRight.allCases.map(\.rawValue).joined(separator: " or "))), \
                    a space and a token of at least \(Self.lengthMin) characters
                    """
                )
            }
            guard words[1].utf8.count >= Self.lengthMin else {
                throw ConsoleFileError(
                    line: index + 1,
                    "has a token shorter than \(Self.lengthMin) characters; create one with \"node key generate\""
                )
            }
            let hash = SecretHash(words[1])
            self.rights[hash] = max(right, self.rights[hash] ?? right)
        }
    }

    func right(of token: some StringProtocol) -> ConsoleRight? { self.rights[SecretHash(token)] }
}

/// The hash of a random secret, as a dictionary key.
struct SecretHash: Hashable, Codable, Sendable {
    private let bytes: Data

    var text: String { self.bytes.base64EncodedString() }

    init(_ secret: some StringProtocol) {
        self.bytes = Data(SHA256.hash(data: Data(secret.utf8)))
    }
}

/// What is wrong in a file of tokens.
struct ConsoleFileError: Error, CustomStringConvertible {
    var line: Int
    var reason: String

    init(line: Int, _ reason: String) {
        self.line = line
        self.reason = reason
    }

    var description: String { "line \(self.line) \(self.reason)" }
}
