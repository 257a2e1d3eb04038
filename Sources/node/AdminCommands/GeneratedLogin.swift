import DunlinControl
import LocalBroker
import Support

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// A user name with a random password of 128 bits.
struct GeneratedLogin: Encodable {
    let name: String
    let password: String

    init(name: String) {
        self.name = name
        self.password = (0..<32).map { _ in String(Int.random(in: 0..<16), radix: 16) }.joined()
    }

    /// The password's hash. It uses the minimum iteration count, because a random 128-bit password cannot be guessed
    /// anyway.
    var hash: String {
        PasswordHash.make(password: self.password, iterations: PasswordHash.iterationsRange.lowerBound).description
    }
}

/// `node user add --generate` and `node user passwd --generate`.
extension NodeCommandOptions {
    private struct GeneratedList: Encodable {
        var node: String = ""
        var pending: [String] = []
        var items: [GeneratedLogin] = []
        var skipped: [String] = []
    }

    /// The number of users per request. A batch fits into one request even if its names are unusually long.
    private static let batchCount: Int = 500

    /// Makes a change with one new password, and prints the password.
    func submit(_ change: DirectoryChange, for login: GeneratedLogin) throws {
        let response: DirectoryChangeRequest.Response = try self.apply(change)
        try self.show(
            GeneratedList(node: response.node, pending: response.pending, items: [login]),
            text: "\(login.password)\n"
        )
        try Self.finish(pending: response.pending)
    }

    /// Adds the users that a file names, and prints `NAME:PASSWORD` for each. Existing users are left as they are.
    func addUsers(namedIn path: String, roles: [String]) throws {
        let names: [String] = try Self.names(in: path)
        let batches: [[GeneratedLogin]] = stride(from: 0, to: names.count, by: Self.batchCount).map {
            names.dropFirst($0).prefix(Self.batchCount).map(GeneratedLogin.init)
        }
        for batch in batches { _ = try self.apply(Self.change(batch, roles: roles) { _ in nil }, isDryRun: true) }
        var list = GeneratedList()
        // The passwords of the users that were added must be printed even if a later batch fails.
        let outcome = Result {
            for batch in batches {
                let response: DirectoryChangeRequest.Response = try self.apply(
                    Self.change(batch, roles: roles, hash: \.hash)
                )
                let skipped = Set(response.skipped)
                (list.node, list.pending) = (response.node, response.pending)
                list.items += batch.filter { !skipped.contains(.user($0.name)) }
                list.skipped += batch.map(\.name).filter { skipped.contains(.user($0)) }
            }
        }
        try self.show(list, text: list.items.map { "\($0.name):\($0.password)\n" }.joined())
        for name in list.skipped {
            Output.write("Skipped \(name.escaped), which exists or was deleted.\n", to: STDERR_FILENO)
        }
        try outcome.get()
        try Self.finish(pending: list.pending)
    }

    private static func change(
        _ logins: [GeneratedLogin],
        roles: [String],
        hash: (GeneratedLogin) -> String?
    ) -> DirectoryChange {
        let users: [DirectoryImport.User] = logins.map {
            DirectoryImport.User(
                name: $0.name,
                user: DirectoryUser(passwordHash: hash($0), roles: roles, clientID: nil)
            )
        }
        return .importBatch(DirectoryImport(roles: [], users: users))
    }

    private static func names(in path: String) throws -> [String] {
        let text: String
        do {
            text = try PathAccess(to: path).perform { try FileContents.readText(path) }
        } catch {
            try Self.fail("cannot read \(path.escaped): \(error)")
        }
        var names: [String] = []
        var seen: Set<String> = []
        for (index, line) in text.split(omittingEmptySubsequences: false, whereSeparator: \.isNewline).enumerated() {
            let words: [Substring] = line.split(whereSeparator: \.isWhitespace)
            guard let name: String = words.first.map(String.init), !name.hasPrefix("#") else { continue }
            guard words.count == 1, !name.contains(where: ",;\"".contains) else {
                try Self.fail(
                    "\(path.escaped):\(index + 1): write one user name per line, without spaces, commas or quotes"
                )
            }
            if seen.insert(name).inserted { names.append(name) }
        }
        if names.isEmpty { try Self.fail("\(path.escaped) has no names; write one user name per line") }
        return names
    }
}
