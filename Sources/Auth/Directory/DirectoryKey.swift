import Support

/// What a ban applies to.
package enum BanKind: String, Codable, CaseIterable, Sendable {
    case client
    case user
    case address
}

/// Identifies a record of the directory. Names are compared by bytes.
package struct DirectoryKey: Hashable, Comparable, Codable, Sendable, CustomStringConvertible {
    /// The raw values are part of the record format.
    package enum Kind: UInt8, Codable, CaseIterable, Sendable {
        case user = 1
        case role = 2
        case clientBan = 3
        case userBan = 4
        case addressBan = 5

        package var banKind: BanKind? {
            switch self {
            case .user, .role: nil
            case .clientBan: .client
            case .userBan: .user
            case .addressBan: .address
            }
        }

        fileprivate var name: String {
            if let kind = self.banKind { return "\(kind.rawValue)-ban" }
            return self == .user ? "user" : "role"
        }
    }

    package static let settingPrefix: String = "directory/"

    package let kind: Kind
    package let name: String

    package static func user(_ name: String) -> DirectoryKey { DirectoryKey(kind: .user, name: name) }

    package static func role(_ name: String) -> DirectoryKey { DirectoryKey(kind: .role, name: name) }

    /// The key of a ban. All spellings of an address range give the same key.
    package static func ban(_ kind: BanKind, _ value: String) -> DirectoryKey {
        switch kind {
        case .client: DirectoryKey(kind: .clientBan, name: value)
        case .user: DirectoryKey(kind: .userBan, name: value)
        case .address: DirectoryKey(kind: .addressBan, name: AddressRange(value)?.description ?? value)
        }
    }

    /// The name of the record's row in storage.
    ///
    /// It is percent-encoded ASCII, because `String` would equate names that differ only in Unicode normalization.
    package var settingName: String {
        var text: String = Self.settingPrefix + self.kind.name + "/"
        for byte in self.name.utf8 {
            if byte >= 0x20, byte < 0x7f, byte != UInt8(ascii: "%") {
                text.unicodeScalars.append(Unicode.Scalar(byte))
            } else {
                text += "%" + byte.paddedHex(uppercase: true)
            }
        }
        return text
    }

    /// The kind and the name, escaped and shortened for logs and terminals.
    package var description: String {
        let kind: String = self.kind.banKind.map { "ban on \($0.rawValue)" } ?? self.kind.name
        return "\(kind) '\(self.name.logged)'"
    }

    /// The record's bucket, which is the same on every node: FNV-1a of the kind and name, folded to eight bits.
    package var bucket: UInt8 {
        let prime: UInt32 = 16_777_619
        var hash: UInt32 = (2_166_136_261 ^ UInt32(self.kind.rawValue)) &* prime
        for byte in self.name.utf8 { hash = (hash ^ UInt32(byte)) &* prime }
        hash ^= hash >> 16
        return UInt8(truncatingIfNeeded: hash ^ (hash >> 8))
    }

    package static func == (left: DirectoryKey, right: DirectoryKey) -> Bool {
        left.kind == right.kind && left.name.utf8.elementsEqual(right.name.utf8)
    }

    package static func < (left: DirectoryKey, right: DirectoryKey) -> Bool {
        guard left.kind == right.kind else { return left.kind.rawValue < right.kind.rawValue }
        return left.name.utf8.lexicographicallyPrecedes(right.name.utf8)
    }

    package func hash(into hasher: inout Hasher) {
        hasher.combine(self.kind.rawValue)
        var name: String = self.name
        // `Hasher` accepts a run of bytes only as a pointer, which does not outlive the call.
        name.withUTF8 { hasher.combine(bytes: UnsafeRawBufferPointer($0)) }
    }
}
