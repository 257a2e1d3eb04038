import Dunlin
import Support

/// Why a file cannot be imported. The description never contains a password or hash.
struct ImportFailure: Error, CustomStringConvertible {
    let description: String

    init(_ description: String) {
        self.description = description
    }
}

/// The users and roles that a file describes.
struct ImportPlan {
    var roles: [DirectoryImport.Role] = []
    var users: [DirectoryImport.User] = []
    /// Escaped descriptions of how the result differs from the file.
    var notes: [String] = []

    /// Converts a password file or `dynamic-security.json`.
    static func parse(_ text: String) throws(ImportFailure) -> ImportPlan {
        let plan: ImportPlan
        if Self.isJSON(text) {
            plan = try DynamicSecurityConversion(DynamicSecurityFile.parse(text)).plan
        } else {
            plan = try Self.parsePasswords(text)
        }
        let limit: Int = DirectoryLimits().recordsMax
        guard plan.users.count <= limit, plan.roles.count <= limit else {
            throw ImportFailure("the user directory is limited to \(limit) users and \(limit) roles")
        }
        return plan
    }

    mutating func note(user: String, _ text: String) {
        self.notes.append("user '\(user.logged)': \(text)")
    }

    mutating func noteUnusableHash(of user: String) {
        self.note(
            user: user,
            "the password hash is not supported; set a password with \(ProgramName.current) user passwd"
        )
    }

    /// Whether the text looks like JSON. A leading brace is not enough, because user names such as `{GUID}` start with
    /// one.
    private static func isJSON(_ text: String) -> Bool {
        let rest: Substring = text.drop(while: \.isWhitespace)
        guard rest.first == "{" || rest.first == "[" else { return false }
        return rest.dropFirst().first.map { $0.isWhitespace || "\"{}]".contains($0) } ?? true
    }

    private static func parsePasswords(_ text: String) throws(ImportFailure) -> ImportPlan {
        let file: PasswordFile
        do throws(AccessFileError) {
            file = try PasswordFile(Self.convertingGoAuthHashes(text))
        } catch {
            throw ImportFailure(plainDescription(of: error))
        }
        let names: [String] = file.users
        var taken: Set<UserName> = Set(names.map { UserName($0) })
        var plan: ImportPlan = ImportPlan()
        for original in names {
            // mosquitto ignores the spaces around a name.
            var bytes: Substring.UTF8View = original.utf8.drop { $0 == UInt8(ascii: " ") }
            while bytes.last == UInt8(ascii: " ") { bytes = bytes.dropLast() }
            var name: String = String(decoding: bytes, as: UTF8.self)
            if !name.isEmpty, taken.insert(UserName(name)).inserted {
                plan.note(user: original, "the spaces around the name are removed")
            } else {
                name = original
            }
            let hash: String? = file.hash(of: original)?.description
            if hash == nil { plan.noteUnusableHash(of: name) }
            plan.users.append(.init(name: name, user: DirectoryUser(passwordHash: hash)))
        }
        // Require at least one password hash, because any text with colons parses as a password file. Importing the
        // wrong file would use up its names, as a name cannot be imported twice.
        guard plan.users.contains(where: { $0.user.passwordHash != nil }) else {
            throw ImportFailure("the file has no user with a supported password hash")
        }
        return plan
    }

    /// mosquitto-go-auth's default hash is mosquitto's `$7$` with another prefix.
    private static func convertingGoAuthHashes(_ text: String) -> String {
        let prefix: [UInt8] = Array(":PBKDF2$sha512$".utf8)
        var rest: ArraySlice<UInt8> = ArraySlice(text.utf8)
        var result: [UInt8] = []
        while let colon: Int = rest.firstIndex(of: UInt8(ascii: ":")) {
            let matches: Bool = rest[colon...].starts(with: prefix)
            result += rest[...colon]
            if matches { result += "$7$".utf8 }
            rest = rest[colon...].dropFirst(matches ? prefix.count : 1)
        }
        result += rest
        return String(decoding: result, as: UTF8.self)
    }
}
