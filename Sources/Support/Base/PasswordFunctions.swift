import Crypto
import CryptoExtras

/// Derives a key from a password. It is deliberately slow.
package enum PBKDF2 {
    package static func sha256(_ password: [UInt8], salt: [UInt8], iterations: Int) -> [UInt8] {
        Self.derive(password, salt, .sha256, 32, iterations)
    }

    package static func sha512(_ password: [UInt8], salt: [UInt8], iterations: Int) -> [UInt8] {
        Self.derive(password, salt, .sha512, 64, iterations)
    }

    private static func derive(
        _ password: [UInt8],
        _ salt: [UInt8],
        _ function: KDF.Insecure.PBKDF2.HashFunction,
        _ count: Int,
        _ rounds: Int
    ) -> [UInt8] {
        do {
            // The number of rounds was checked when the hash was read.
            return try KDF.Insecure.PBKDF2.deriveKey(
                from: password,
                salt: salt,
                using: function,
                outputByteCount: count,
                unsafeUncheckedRounds: rounds
            ).withUnsafeBytes { Array($0) }
        } catch {
            preconditionFailure("PBKDF2 fails only without memory or for zero rounds: \(error)")
        }
    }
}

package enum HMACSHA256 {
    package static func code(of message: [UInt8], key: [UInt8]) -> [UInt8] {
        Array(HMAC<SHA256>.authenticationCode(for: message, using: SymmetricKey(data: key)))
    }
}

package enum ConstantTime {
    /// Compares two secrets in a time that does not reveal where they differ.
    package static func equals(_ left: [UInt8], _ right: [UInt8]) -> Bool {
        guard left.count == right.count else { return false }
        var difference: UInt8 = 0
        for index in left.indices { difference |= left[index] ^ right[index] }
        return difference == 0
    }
}
