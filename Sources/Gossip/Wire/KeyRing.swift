internal import Crypto

/// The cluster keys. The first is the primary key, which encrypts; all of them decrypt.
///
/// This allows rotation without interruption: add the new key everywhere, then make it primary everywhere, then remove
/// the old key everywhere. Keys never appear in a description.
package struct KeyRing: Sendable, Equatable {
    /// A key of AES-128, AES-192 or AES-256.
    package struct Key: Sendable, Equatable {
        let secret: SymmetricKey

        /// - Returns: nil unless there are 16, 24 or 32 bytes.
        package init?(bytes: [UInt8]) {
            guard [16, 24, 32].contains(bytes.count) else { return nil }
            self.secret = SymmetricKey(data: bytes)
        }

        /// Generates a 32-byte key from the system's random source.
        package static func random() -> Key {
            Key(secret: SymmetricKey(size: .bits256))
        }

        private init(secret: SymmetricKey) {
            self.secret = secret
        }
    }

    /// The maximum number of keys. Each key costs one decryption attempt for a packet that none of them decrypts.
    package static let countMax = 16

    /// The keys, with the primary key first. Never empty.
    package private(set) var keys: [Key]

    package init(_ primary: Key) {
        self.keys = [primary]
    }

    /// Adds a key for decryption. Adding an existing key has no effect.
    package mutating func add(_ key: Key) throws(KeyRingError) {
        guard !self.keys.contains(key) else { return }
        guard self.keys.count < Self.countMax else { throw .tooManyKeys }
        self.keys.append(key)
    }

    /// Makes one of the keys the primary one.
    package mutating func use(_ key: Key) throws(KeyRingError) {
        guard let index = self.keys.firstIndex(of: key) else { throw .unknownKey }
        self.keys.insert(self.keys.remove(at: index), at: 0)
    }

    /// Removes a key; the primary one cannot be removed.
    package mutating func remove(_ key: Key) throws(KeyRingError) {
        guard let index = self.keys.firstIndex(of: key) else { throw .unknownKey }
        guard index > 0 else { throw .primaryKey }
        self.keys.remove(at: index)
    }
}

extension KeyRing: CustomStringConvertible, CustomReflectable {
    package var description: String { "\(self.keys.count) keys" }
    package var customMirror: Mirror { Mirror(self, children: []) }
}

extension KeyRing.Key: CustomStringConvertible, CustomReflectable {
    package var description: String { "a key of \(self.secret.bitCount) bits" }
    package var customMirror: Mirror { Mirror(self, children: []) }
}

/// Why a key ring was not made or changed. Never contains a key.
package enum KeyRingError: Error, Equatable, Sendable, CustomStringConvertible {
    case tooManyKeys
    case unknownKey
    case primaryKey
    case noKeys
    /// The line of the file, counted from 1.
    case invalidLine(Int)
    /// The place in the JSON array, counted from 1.
    case invalidElement(Int)
    case invalidJSON

    package var description: String {
        switch self {
        case .tooManyKeys: "more than \(KeyRing.countMax) keys"
        case .unknownKey: "the key is not installed"
        case .primaryKey: "the primary key cannot be removed; switch to another key first"
        case .noKeys: "the file contains no keys"
        case .invalidLine(let line): "line \(line) is not a base64-encoded key of 16, 24 or 32 bytes"
        case .invalidElement(let place): "key \(place) is not a base64-encoded key of 16, 24 or 32 bytes"
        case .invalidJSON: "the file starts with '[' but is not a JSON array of strings"
        }
    }
}
