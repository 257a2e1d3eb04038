import Support

/// Directory data that cannot be read. The message never quotes the data.
package struct DirectoryFormatError: Error, Equatable, Sendable, CustomStringConvertible {
    package let description: String

    init(_ problem: String) {
        self.description = "invalid user directory data: \(problem)"
    }
}

/// Reads the format of `DirectoryEncoder` from untrusted bytes. Memory use is proportional to the input.
struct DirectoryDecoder {
    private let bytes: [UInt8]
    private var offset: Int = 0

    init(_ bytes: [UInt8]) {
        self.bytes = bytes
    }

    var isAtEnd: Bool { self.offset == self.bytes.count }

    /// Reads the whole input as one record.
    mutating func record() throws(DirectoryFormatError) -> (key: DirectoryKey, versions: VersionSet) {
        guard try self.byte() == DirectoryEncoder.format else { throw DirectoryFormatError("unknown format version") }
        let key: DirectoryKey = try self.key()
        var versions: VersionSet = VersionSet()
        versions.deletionStamp = try self.number()
        for _ in 0..<(try self.count()) {
            let version: VersionSet.Version = VersionSet.Version(id: try self.id(), content: try self.content(key.kind))
            if let last = versions.current.last, !last.precedes(version) {
                throw DirectoryFormatError("versions are out of order")
            }
            versions.current.append(version)
        }
        for _ in 0..<(try self.count()) {
            let id: UInt128 = try self.id()
            if let last = versions.replaced.last, last >= id { throw DirectoryFormatError("versions are out of order") }
            versions.replaced.append(id)
        }
        guard !versions.current.contains(where: { versions.hasReplaced($0.id) }) else {
            throw DirectoryFormatError("a version is both current and replaced")
        }
        guard self.isAtEnd else { throw DirectoryFormatError("trailing bytes") }
        return (key, versions)
    }

    mutating func key() throws(DirectoryFormatError) -> DirectoryKey {
        guard let kind = DirectoryKey.Kind(rawValue: try self.byte()) else {
            throw DirectoryFormatError("unknown record kind")
        }
        let name: String = try self.text()
        guard !name.isEmpty, kind != .addressBan || AddressRange(name)?.description == name else {
            throw DirectoryFormatError("invalid name")
        }
        return DirectoryKey(kind: kind, name: name)
    }

    mutating func number() throws(DirectoryFormatError) -> Int64 {
        let value: UInt64?
        do {
            // Nine bytes hold 63 bits, so the number fits an `Int64`.
            value = try LEB128.read(self.bytes, at: &self.offset, bytesMax: 9)
        } catch {
            throw DirectoryFormatError("invalid number")
        }
        guard let value else { throw DirectoryFormatError("truncated") }
        return Int64(value)
    }

    mutating func id() throws(DirectoryFormatError) -> UInt128 {
        let bytes: ArraySlice<UInt8> = try self.take(16)
        // The slice has exactly the size of the integer.
        return UInt128(bigEndian: bytes.withUnsafeBytes { $0.loadUnaligned(as: UInt128.self) })
    }

    mutating func slice() throws(DirectoryFormatError) -> ArraySlice<UInt8> { try self.take(self.count()) }

    private mutating func content(_ kind: DirectoryKey.Kind) throws(DirectoryFormatError) -> DirectoryContent {
        switch try self.byte() {
        case 0:
            return .deleted(deny: try self.filters())
        case 1 where kind == .user:
            var user: DirectoryUser = DirectoryUser()
            user.passwordHash = try self.optionalText()
            user.roles = try self.list()
            user.clientID = try self.optionalText()
            user.isDisabled = try self.flag()
            return .user(user)
        case 2 where kind == .role:
            return .role(try DirectoryRole(read: self.filters(), write: self.filters(), deny: self.filters()))
        case 3 where kind.banKind != nil:
            let expiresAt: Int64? = try self.flag() ? self.number() : nil
            return .ban(DirectoryBan(expiresAt: expiresAt, reason: try self.optionalText()))
        default:
            throw DirectoryFormatError("a version does not match its record's kind")
        }
    }

    private mutating func filters() throws(DirectoryFormatError) -> [String] {
        let filters: [String] = try self.list()
        guard filters.allSatisfy({ TopicPattern.isValid(Array($0.utf8)) }) else {
            throw DirectoryFormatError("invalid topic filter")
        }
        return filters
    }

    private mutating func list() throws(DirectoryFormatError) -> [String] {
        var texts: [String] = []
        for _ in 0..<(try self.count()) { texts.append(try self.text()) }
        return texts
    }

    private mutating func optionalText() throws(DirectoryFormatError) -> String? { try self.flag() ? self.text() : nil }

    private mutating func text() throws(DirectoryFormatError) -> String {
        let bytes: ArraySlice<UInt8> = try self.slice()
        guard bytes.count <= DirectoryLimits.textBytesMax, let text = String(validating: bytes, as: UTF8.self) else {
            throw DirectoryFormatError("invalid text")
        }
        return text
    }

    private mutating func flag() throws(DirectoryFormatError) -> Bool {
        let byte: UInt8 = try self.byte()
        guard byte <= 1 else { throw DirectoryFormatError("invalid flag") }
        return byte == 1
    }

    private mutating func count() throws(DirectoryFormatError) -> Int { Int(clamping: try self.number()) }

    private mutating func byte() throws(DirectoryFormatError) -> UInt8 {
        guard !self.isAtEnd else { throw DirectoryFormatError("truncated") }
        self.offset += 1
        return self.bytes[self.offset - 1]
    }

    private mutating func take(_ count: Int) throws(DirectoryFormatError) -> ArraySlice<UInt8> {
        guard count <= self.bytes.count - self.offset else { throw DirectoryFormatError("truncated") }
        self.offset += count
        return self.bytes[(self.offset - count)..<self.offset]
    }
}
