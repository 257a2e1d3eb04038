import Support

/// Writes the binary format of records, which is used both in storage and between nodes.
///
///     record  = format(1) key number(deletionStamp) list(id content) list(id)
///     key     = kind text
///     content = 0 list(text)                                      tombstone: deny
///             | 1 optional(text) list(text) optional(text) flag   user: hash, roles, client identifier, disabled
///             | 2 list(text) list(text) list(text)                role: read, write, deny
///             | 3 optional(number) optional(text)                 ban: expiry, reason
///
/// A number is minimal LEB128 of at most 63 bits. Lists and UTF-8 texts start with their length, and optionals with a
/// flag, which is 0 or 1. An identifier is 16 bytes, big-endian. Each state has exactly one encoding.
struct DirectoryEncoder {
    static let format: UInt8 = 1

    private(set) var bytes: [UInt8] = []

    mutating func write(_ key: DirectoryKey, _ versions: VersionSet) {
        self.bytes.append(Self.format)
        self.write(key)
        self.write(number: versions.deletionStamp)
        self.write(number: Int64(versions.current.count))
        for version in versions.current {
            self.write(id: version.id)
            self.write(version.content)
        }
        self.write(number: Int64(versions.replaced.count))
        for id in versions.replaced { self.write(id: id) }
    }

    mutating func write(_ key: DirectoryKey) {
        self.bytes.append(key.kind.rawValue)
        self.write(text: key.name)
    }

    mutating func write(_ content: DirectoryContent) {
        switch content {
        case .deleted(let deny):
            self.bytes.append(0)
            self.write(list: deny)
        case .user(let user):
            self.bytes.append(1)
            self.write(optional: user.passwordHash)
            self.write(list: user.roles)
            self.write(optional: user.clientID)
            self.write(flag: user.isDisabled)
        case .role(let role):
            self.bytes.append(2)
            for filters in [role.read, role.write, role.deny] { self.write(list: filters) }
        case .ban(let ban):
            self.bytes.append(3)
            self.write(flag: ban.expiresAt != nil)
            if let expiresAt = ban.expiresAt { self.write(number: expiresAt) }
            self.write(optional: ban.reason)
        }
    }

    mutating func write(number: Int64) {
        LEB128.forEachByte(of: UInt64(number)) { self.bytes.append($0) }
    }

    mutating func write(id: UInt128) {
        // Copies the integer's own bytes, which is much faster than shifting 128 bits 16 times.
        withUnsafeBytes(of: id.bigEndian) { self.bytes.append(contentsOf: $0) }
    }

    mutating func write(slice: ArraySlice<UInt8>) {
        self.write(number: Int64(slice.count))
        self.bytes += slice
    }

    private mutating func write(flag: Bool) { self.bytes.append(flag ? 1 : 0) }

    private mutating func write(text: String) {
        self.write(number: Int64(text.utf8.count))
        self.bytes += text.utf8
    }

    private mutating func write(optional text: String?) {
        self.write(flag: text != nil)
        if let text { self.write(text: text) }
    }

    private mutating func write(list: [String]) {
        self.write(number: Int64(list.count))
        for text in list { self.write(text: text) }
    }
}
