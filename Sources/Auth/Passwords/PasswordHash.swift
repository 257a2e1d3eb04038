import Crypto
public import DunlinFiles
import Support

/// A salted password hash.
///
/// The format is a SCRAM verifier (RFC 5803, as in PostgreSQL), which supports both plain passwords and SCRAM-SHA-256:
///
///     SCRAM-SHA-256$<iterations>:<salt>$<StoredKey>:<ServerKey>
///
/// The salt and keys are in base64. Mosquitto's formats are also accepted, but do not support SCRAM:
///
///     $7$<iterations>$<salt>$<PBKDF2 with SHA-512>
///     $6$<salt>$<SHA-512 of password and salt>
public struct PasswordHash: Hashable, Sendable, CustomStringConvertible {
    /// The default number of PBKDF2 iterations, 210,000. A SCRAM client must compute the same number to log in.
    public static let defaultIterations = 210_000
    /// The accepted numbers of iterations, 4,096 to 10,000,000. Fewer are insecure (RFC 7677), and more could stall the
    /// broker.
    public static let iterationsRange = 4096...10_000_000
    static let mosquittoIterationsRange = 1...10_000_000

    package enum Form: Hashable, Sendable {
        case scram(SCRAMVerifier)
        case mosquitto(iterations: Int, salt: [UInt8], key: [UInt8])
        /// The format of mosquitto before 2.0.
        case saltedSHA512(salt: [UInt8], digest: [UInt8])
    }

    package let form: Form
    private let text: String

    /// The hash as it appears in a password file.
    public var description: String { self.text }

    /// Hashes a password with a new random salt.
    ///
    /// This method is deliberately slow and blocks its thread. On an event loop, use `hash(_:iterations:)` instead.
    ///
    /// - Parameter iterations: The number of PBKDF2 iterations, clamped to `iterationsRange`.
    public static func make(password: String, iterations: Int = Self.defaultIterations) -> PasswordHash {
        Self.make(password: Array(password.utf8), salt: Self.randomSalt(), iterations: iterations)
    }

    package static func randomSalt() -> [UInt8] {
        var generator = SystemRandomNumberGenerator()
        return (0..<16).map { _ in UInt8.random(in: .min ... .max, using: &generator) }
    }

    package static func make(password: [UInt8], salt: [UInt8], iterations: Int) -> PasswordHash {
        let rounds = min(max(iterations, Self.iterationsRange.lowerBound), Self.iterationsRange.upperBound)
        return PasswordHash(verifier: SCRAMVerifier(password: password, salt: salt, iterations: rounds))
    }

    package init(verifier: SCRAMVerifier) {
        self.init(form: .scram(verifier), text: verifier.description)
    }

    private init(form: Form, text: String) {
        self.form = form
        self.text = text
    }

    /// Parses a hash in one of the supported formats.
    ///
    /// - Throws: `AccessFileError` if the hash is malformed or unsupported.
    public init(_ text: String) throws(AccessFileError) {
        let prefix = "SCRAM-SHA-256$"
        if text.hasPrefix(prefix) {
            self.init(form: .scram(try SCRAMVerifier(text: text.dropFirst(prefix.count))), text: text)
        } else if text.hasPrefix("$7$") {
            let parts = hashFields(text.dropFirst(3), separator: "$")
            guard parts.count == 3, let rounds = Int(parts[0]), Self.mosquittoIterationsRange.contains(rounds),
                let salt = Base64.decode(parts[1]), let key = Base64.decode(parts[2]), !salt.isEmpty, key.count == 64
            else {
                throw AccessFileError(
                    """
                    a '$7$' hash must have the form '$7$<iterations>$<salt>$<64-byte key>', with salt and key in \
                    base64
                    """
                )
            }
            self.init(form: .mosquitto(iterations: rounds, salt: salt, key: key), text: text)
        } else if text.hasPrefix("$6$") {
            let parts = hashFields(text.dropFirst(3), separator: "$")
            // Unix `crypt` hashes have the same prefix, but end with 86 characters instead of 88.
            guard parts.count == 2, parts[1].utf8.count == 88, let salt = Base64.decode(parts[0]), !salt.isEmpty,
                let digest = Base64.decode(parts[1]), digest.count == 64
            else { throw AccessFileError("'$6$' hashes are supported only in mosquitto's format") }
            self.init(form: .saltedSHA512(salt: salt, digest: digest), text: text)
        } else if let kind = Self.foreignKinds.first(where: text.hasPrefix) {
            throw AccessFileError("'\(kind)' hashes are not supported")
        } else {
            throw AccessFileError(text.isEmpty ? "the password hash is missing" : "the value is not a password hash")
        }
    }

    /// The prefixes of unsupported hashes from mosquitto 2.1 and later, Unix and Apache. Only these may be quoted in an
    /// error, because any other text may be the password itself.
    private static let foreignKinds = [
        "$argon2id$", "$argon2i$", "$argon2d$", "$2a$", "$2b$", "$2y$", "$1$", "$5$", "$y$", "$apr1$", "{SHA}",
        "{SSHA}",
        "PBKDF2$",
    ]

    /// Returns whether a password matches the hash.
    ///
    /// This method blocks for as long as hashing takes, whatever the result. `verify(_:)` does not block.
    public func matches(password: [UInt8]) -> Bool {
        switch self.form {
        case .scram(let verifier):
            let salted = PBKDF2.sha256(password, salt: verifier.salt, iterations: verifier.iterations)
            return ConstantTime.equals(SCRAMVerifier.storedKey(salted: salted), verifier.storedKey)
        case .mosquitto(let iterations, let salt, let key):
            return ConstantTime.equals(PBKDF2.sha512(password, salt: salt, iterations: iterations), key)
        case .saltedSHA512(let salt, let digest):
            return ConstantTime.equals(Array(SHA512.hash(data: password + salt)), digest)
        }
    }

    /// What checking a password costs.
    package var effort: PasswordEffort {
        switch self.form {
        case .scram(let verifier): PasswordEffort(sha256Rounds: verifier.iterations)
        case .mosquitto(let iterations, _, _): PasswordEffort(sha512Rounds: iterations)
        case .saltedSHA512: PasswordEffort(sha512Rounds: 1)
        }
    }

    /// The SCRAM verifier; nil if this form has none.
    package var scram: SCRAMVerifier? {
        if case .scram(let verifier) = self.form { verifier } else { nil }
    }
}

/// Splits a hash into at most four fields, one more than any valid form has. Bytes are faster to scan than characters.
private func hashFields(_ text: Substring, separator: Unicode.Scalar) -> [Substring] {
    let byte: UInt8 = UInt8(ascii: separator)
    let fields: [Substring.UTF8View] = text.utf8.split(maxSplits: 3, omittingEmptySubsequences: false) { $0 == byte }
    return fields.map { Substring($0) }
}

/// The cost of checking a password, in PBKDF2 rounds for each hash function.
package struct PasswordEffort: Hashable, Sendable {
    var sha256Rounds = 0
    var sha512Rounds = 0

    /// The larger number of rounds for each function.
    package func joined(with other: PasswordEffort) -> PasswordEffort {
        PasswordEffort(
            sha256Rounds: max(self.sha256Rounds, other.sha256Rounds),
            sha512Rounds: max(self.sha512Rounds, other.sha512Rounds)
        )
    }

    /// The rounds that remain after `part`.
    package func remaining(after part: PasswordEffort?) -> PasswordEffort {
        PasswordEffort(
            sha256Rounds: max(0, self.sha256Rounds - (part?.sha256Rounds ?? 0)),
            sha512Rounds: max(0, self.sha512Rounds - (part?.sha512Rounds ?? 0))
        )
    }

    /// Computes these rounds and discards the result, so that a failed login takes the same time for every user.
    package func spend(on password: [UInt8]) {
        let salt = [UInt8](repeating: 0, count: 16)
        if self.sha256Rounds > 0 { _ = PBKDF2.sha256(password, salt: salt, iterations: self.sha256Rounds) }
        if self.sha512Rounds > 0 { _ = PBKDF2.sha512(password, salt: salt, iterations: self.sha512Rounds) }
    }
}

/// What a server keeps of a password for SCRAM-SHA-256 (RFC 5802, section 3).
package struct SCRAMVerifier: Hashable, Sendable, CustomStringConvertible {
    var salt: [UInt8]
    package var iterations: Int
    var storedKey: [UInt8]
    var serverKey: [UInt8]

    package init(password: [UInt8], salt: [UInt8], iterations: Int) {
        let salted = PBKDF2.sha256(password, salt: salt, iterations: iterations)
        self.salt = salt
        self.iterations = iterations
        self.storedKey = Self.storedKey(salted: salted)
        self.serverKey = HMACSHA256.code(of: Array("Server Key".utf8), key: salted)
    }

    /// A verifier that no password matches, for users who do not exist.
    package init(salt: [UInt8], iterations: Int) {
        self.salt = salt
        self.iterations = iterations
        self.storedKey = [UInt8](repeating: 0, count: 32)
        self.serverKey = [UInt8](repeating: 0, count: 32)
    }

    fileprivate init(text: Substring) throws(AccessFileError) {
        let halves = hashFields(text, separator: "$")
        let first = halves.first.map { hashFields($0, separator: ":") } ?? []
        let second = halves.last.map { hashFields($0, separator: ":") } ?? []
        guard halves.count == 2, first.count == 2, second.count == 2, let rounds = Int(first[0]),
            let salt = Base64.decode(first[1]), !salt.isEmpty,
            let storedKey = Base64.decode(second[0]), storedKey.count == 32,
            let serverKey = Base64.decode(second[1]), serverKey.count == 32
        else {
            throw AccessFileError(
                """
                a hash must have the form 'SCRAM-SHA-256$<iterations>:<salt>$<StoredKey>:<ServerKey>', with salt and \
                keys in base64
                """
            )
        }
        guard PasswordHash.iterationsRange.contains(rounds) else {
            throw AccessFileError("the iteration count must be between 4096 and 10000000")
        }
        self.salt = salt
        self.iterations = rounds
        self.storedKey = storedKey
        self.serverKey = serverKey
    }

    static func storedKey(salted: [UInt8]) -> [UInt8] {
        Array(SHA256.hash(data: HMACSHA256.code(of: Array("Client Key".utf8), key: salted)))
    }

    package var description: String {
        "SCRAM-SHA-256$\(self.iterations):\(Base64.encode(self.salt))"
            + "$\(Base64.encode(self.storedKey)):\(Base64.encode(self.serverKey))"
    }
}
