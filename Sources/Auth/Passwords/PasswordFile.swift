public import DunlinFiles
import Support

/// A parsed password file, which contains `user:hash` lines, blank lines and comments that begin with `#`.
///
/// A user name is everything before the first colon, and is compared byte by byte. A name with surrounding whitespace
/// also matches without it. An unusable hash prevents only that user from logging in. Changing a user preserves all
/// other lines.
public struct PasswordFile: Sendable, CustomStringConvertible {
    /// A user who cannot log in.
    struct LockedOut: Hashable, Sendable {
        /// The user's line number, counted from 1.
        var line: Int
        var user: String
        /// What is wrong with the hash.
        var reason: String
    }

    private enum Line: Sendable {
        case user(String, PasswordHash)
        /// A user who cannot log in, with the text of the unusable hash.
        case lockedOut(String, String)
        /// A run of comments and blank lines, with their line endings.
        case other(ArraySlice<UInt8>)
    }

    /// Limits the users with unusable hashes. Their lines can be very short, so the file's size limit does not bound
    /// their cost.
    private static let lockedOutMax: Int = 100_000

    private var lines: [Line] = []
    /// The index in `lines` of each user.
    private var lineIndices: [UserName: Int] = [:]
    /// The users whose hashes were unusable when the file was parsed.
    private(set) var lockedOut: [LockedOut] = []

    /// An empty file.
    public init() {}

    /// Parses the contents of a password file.
    ///
    /// - Throws: `AccessFileError` with the number of the first line that is malformed or repeats a user.
    public init(_ text: String) throws(AccessFileError) {
        let rows: FileLines = FileLines(text)
        var position: Int = 0
        var indented: [(name: String, lineIndex: Int)] = []
        for row in rows {
            try row.check()
            let start: Int = row.bytes.startIndex
            if position < start { self.lines.append(.other(rows.bytes[position..<start])) }
            position = row.end
            guard let colon = row.bytes.firstIndex(of: UInt8(ascii: ":")) else {
                throw AccessFileError(line: row.number, "no colon between user name and hash")
            }
            let beginning: ArraySlice<UInt8> = row.bytes[..<colon]
            let name = Self.trimmed(beginning)
            // Names cannot contain tabs, so whitespace that includes a tab is only indentation.
            let user = beginning.contains(UInt8(ascii: "\t")) ? name : String(decoding: beginning, as: UTF8.self)
            do throws(AccessFileError) {
                try Self.check(user: user)
                guard self.lineIndices.updateValue(self.lines.count, forKey: UserName(user)) == nil else {
                    throw AccessFileError("duplicate user '\(user.logged)'")
                }
            } catch {
                throw AccessFileError(line: row.number, error.reason)
            }
            if !name.isEmpty, name != user { indented.append((name, self.lines.count)) }
            let line: Line = self.line(row.number, user, name: name, row.bytes[(colon + 1)...])
            self.lines.append(line)
            guard self.lockedOut.count <= Self.lockedOutMax else {
                throw AccessFileError(
                    line: row.number,
                    "more than \(Self.lockedOutMax) users have no usable password hash; remove their lines"
                )
            }
        }
        if position < rows.bytes.endIndex { self.lines.append(.other(rows.bytes[position...])) }
        // A name with surrounding whitespace also matches without it, unless the file has that user too.
        for (name, lineIndex) in indented where self.lineIndices[UserName(name)] == nil {
            self.lineIndices[UserName(name)] = lineIndex
        }
    }

    private mutating func line(_ number: Int, _ user: String, name: String, _ text: ArraySlice<UInt8>) -> Line {
        do throws(AccessFileError) {
            return .user(user, try PasswordHash(Self.trimmed(text)))
        } catch {
            self.lockedOut.append(LockedOut(line: number, user: name, reason: error.reason))
            return .lockedOut(user, String(decoding: text, as: UTF8.self))
        }
    }

    private static func trimmed(_ text: ArraySlice<UInt8>) -> String {
        String(decoding: FileLines.trimmed(text), as: UTF8.self)
    }

    /// The text of the file.
    public var description: String {
        self.lines.map { line in
            switch line {
            case .user(let user, let hash): "\(user):\(hash)\n"
            case .lockedOut(let user, let text): "\(user):\(text)\n"
            case .other(let bytes): FileLines.normalized(bytes)
            }
        }.joined()
    }

    /// The user names in file order, including those with an unusable hash.
    public var users: [String] {
        self.lines.compactMap { line in
            switch line {
            case .user(let user, _), .lockedOut(let user, _): user
            case .other: nil
            }
        }
    }

    /// Returns a user's hash, or `nil` if the user does not exist or the hash is unusable.
    public func hash(of user: String) -> PasswordHash? {
        guard let lineIndex = self.lineIndices[UserName(user)], case .user(_, let hash) = self.lines[lineIndex] else {
            return nil
        }
        return hash
    }

    /// Returns a copy with the user's hash replaced, or with the user appended.
    ///
    /// - Throws: `AccessFileError` if the name is empty, contains a colon or control character, or begins with `#`.
    public func setting(user: String, hash: PasswordHash) throws(AccessFileError) -> PasswordFile {
        try Self.check(user: user)
        var file = self
        if let lineIndex = self.lineIndices[UserName(user)] {
            file.lines[lineIndex] = .user(user, hash)
            file.lineIndices = file.lineIndices.filter { $0.value != lineIndex }
            file.lineIndices[UserName(user)] = lineIndex
        } else {
            file.lineIndices[UserName(user)] = file.lines.count
            file.lines.append(.user(user, hash))
        }
        return file
    }

    /// Returns a copy without the user, or `nil` if the user does not exist.
    public func removing(user: String) -> PasswordFile? {
        guard let lineIndex = self.lineIndices[UserName(user)] else { return nil }
        var file = self
        file.lines.remove(at: lineIndex)
        file.lineIndices = file.lineIndices.compactMapValues { $0 == lineIndex ? nil : $0 > lineIndex ? $0 - 1 : $0 }
        return file
    }

    /// The hashes of all users who can log in.
    package var hashes: [UserName: PasswordHash] {
        self.lineIndices.compactMapValues { if case .user(_, let hash) = self.lines[$0] { hash } else { nil } }
    }

    private static func check(user: String) throws(AccessFileError) {
        guard !user.isEmpty else { throw AccessFileError("empty user name") }
        guard !user.hasPrefix("#"), !user.utf8.contains(where: { $0 == UInt8(ascii: ":") || $0 < 0x20 || $0 == 0x7f }),
            user.utf8.allSatisfy(UTF8.isASCII) || !user.contains(where: \.isNewline)
        else { throw AccessFileError("a user name must not contain colons or control characters, or start with '#'") }
        guard user.utf8.count <= 65_535 else { throw AccessFileError("a user name must not exceed 65535 bytes") }
    }
}

/// A user name as a dictionary key, compared by bytes. Swift's strings would be equal if canonically equivalent.
package struct UserName: Hashable, Sendable {
    package var text: String

    package init(_ text: String) { self.text = text }

    package static func == (left: UserName, right: UserName) -> Bool { left.text.utf8.elementsEqual(right.text.utf8) }

    package func hash(into hasher: inout Hasher) {
        for byte in self.text.utf8 { hasher.combine(byte) }
    }
}
