import Support
import Testing

@testable import DunlinAuth
@testable import DunlinFiles
@testable import LocalBroker

@Suite("Passwords")
struct PasswordTests {
    @Test("a password hash matches only its password, and two hashes of one password differ")
    func matches() throws {
        let hash = PasswordHash.make(password: "secret", iterations: 4096)
        #expect(hash.matches(password: Array("secret".utf8)))
        #expect(!hash.matches(password: Array("Secret".utf8)))
        #expect(!hash.matches(password: []))
        #expect(hash != PasswordHash.make(password: "secret", iterations: 4096))
        #expect(try PasswordHash("\(hash)") == hash)
    }

    @Test("a password hash is written in the format of PostgreSQL and RFC 5803")
    func form() throws {
        // The keys of RFC 7677's example: user "user", password "pencil".
        let salt = try #require(Base64.decode("W22ZaJ0SNY7soEsUEjb6gQ=="))
        let hash = PasswordHash.make(password: Array("pencil".utf8), salt: salt, iterations: 4096)
        #expect(
            "\(hash)"
                == "SCRAM-SHA-256$4096:W22ZaJ0SNY7soEsUEjb6gQ==$WG5d8oPm3OtcPnkdi4Uo7BkeZkBFzpcXkuLmtbsT4qY=:"
                + "wfPLwcE6nTWhTAmQ7tl2KeoiWGPlZqQxSrmfPwDl2dU="
        )
    }

    @Test("a password hash that is requested with too few iterations gets the minimum of 4096")
    func iterations() {
        #expect(PasswordHash.make(password: "a", iterations: 1).effort.sha256Rounds == 4096)
        #expect(PasswordHash.defaultIterations >= 210_000)
    }

    @Test("a password hash in mosquitto's format matches only the right password")
    func mosquitto() throws {
        let salt: [UInt8] = Array(1...12)
        let key = PBKDF2.sha512(Array("secret".utf8), salt: salt, iterations: 101)
        let hash = try PasswordHash("$7$101$\(Base64.encode(salt))$\(Base64.encode(key))")
        #expect(hash.matches(password: Array("secret".utf8)))
        #expect(!hash.matches(password: Array("other".utf8)))
        #expect(hash.scram == nil)
    }

    @Test("PBKDF2 matches the published test vectors")
    func vectors() {
        let one = PBKDF2.sha256(Array("passwd".utf8), salt: Array("salt".utf8), iterations: 1)
        #expect(one.prefix(8) == [0x55, 0xac, 0x04, 0x6e, 0x56, 0xe3, 0x08, 0x9f])
        let two = PBKDF2.sha512(Array("password".utf8), salt: Array("salt".utf8), iterations: 1)
        #expect(two.prefix(8) == [0x86, 0x7f, 0x70, 0xcf, 0x1a, 0xde, 0x02, 0xcf])
    }

    @Test(
        "a malformed password hash is refused",
        arguments: [
            "", "secret", "$6$abc$def", "$7$101$AAAA", "$7$0$AAAA$AAAA", "SCRAM-SHA-256$4096:AAAA$AAAA:AAAA",
            "SCRAM-SHA-256$x:AAAA$WG5d8oPm3OtcPnkdi4Uo7BkeZkBFzpcXkuLmtbsT4qY=:AAAA",
            "SCRAM-SHA-256$1:W22ZaJ0SNY7soEsUEjb6gQ==$WG5d8oPm3OtcPnkdi4Uo7BkeZkBFzpcXkuLmtbsT4qY=:"
                + "wfPLwcE6nTWhTAmQ7tl2KeoiWGPlZqQxSrmfPwDl2dU=",
            "SCRAM-SHA-256$99999999999:W22ZaJ0SNY7soEsUEjb6gQ==$WG5d8oPm3OtcPnkdi4Uo7BkeZkBFzpcXkuLmtbsT4qY=:"
                + "wfPLwcE6nTWhTAmQ7tl2KeoiWGPlZqQxSrmfPwDl2dU=",
        ]
    )
    func wrongHash(text: String) {
        #expect(throws: AccessFileError.self) { try PasswordHash(text) }
    }

    // MARK: The file

    private let alice = PasswordHash.make(password: "a", iterations: 4096)
    private let bob = PasswordHash.make(password: "b", iterations: 4096)

    @Test("a parsed password file returns each user's hash, and is written back unchanged")
    func file() throws {
        let text = "# people\n\nalice:\(self.alice)\nbob:\(self.bob)\n# end\n"
        let file = try PasswordFile(text)
        #expect(file.users == ["alice", "bob"])
        #expect(file.hash(of: "alice") == self.alice)
        #expect(file.hash(of: "bob") == self.bob)
        #expect(file.hash(of: "Alice") == nil)
        #expect("\(file)" == text)
    }

    @Test("a password file may have CRLF line endings and no final newline")
    func lineEnds() throws {
        let file = try PasswordFile("alice:\(self.alice)\r\nbob:\(self.bob)")
        #expect(file.users == ["alice", "bob"])
    }

    @Test("adding, changing and removing users preserves a password file's comments")
    func change() throws {
        let empty = try PasswordFile("# people\n")
        let one = try empty.setting(user: "alice", hash: self.alice)
        let two = try one.setting(user: "bob", hash: self.bob)
        #expect("\(two)" == "# people\nalice:\(self.alice)\nbob:\(self.bob)\n")
        let changed = try two.setting(user: "alice", hash: self.bob)
        #expect("\(changed)" == "# people\nalice:\(self.bob)\nbob:\(self.bob)\n")
        let removed = try #require(changed.removing(user: "alice"))
        #expect("\(removed)" == "# people\nbob:\(self.bob)\n")
        #expect(removed.hash(of: "bob") == self.bob)
        #expect(removed.removing(user: "alice") == nil)
    }

    @Test("an invalid line in a password file is reported by its number", arguments: ["alice", ":x", "a\u{1}:x"])
    func wrongLine(line: String) {
        #expect { try PasswordFile("# one\n\n\(line)\n") } throws: { ($0 as? AccessFileError)?.line == 3 }
    }

    @Test("a password file that lists a user twice is refused, with the line of the second entry")
    func twice() {
        let text = "alice:\(self.alice)\nalice:\(self.bob)\n"
        #expect { try PasswordFile(text) } throws: { ($0 as? AccessFileError)?.line == 2 }
    }

    static let foreignHashes = [
        "$6$abc$def", "$argon2id$v=19$m=47104,t=1,p=1$AAAA$AAAA", "$2b$12$abcdefghijklmnopqrstuv", "$apr1$a$b",
        "{SHA}AAAA",
        "secret", "", " ", "$7$101$AAAA", "SCRAM-SHA-256$1:AAAA$AAAA:AAAA",
    ]

    @Test(
        "an unusable hash in a password file locks out only its user, and the error does not reveal the hash",
        arguments: foreignHashes
    )
    func foreignHash(hash: String) throws {
        let text = "alice:\(self.alice)\nold:\(hash)\nbob:\(self.bob)\n"
        let file = try PasswordFile(text)
        #expect(file.users == ["alice", "old", "bob"])
        #expect(file.hash(of: "old") == nil)
        #expect(Set(file.hashes.values) == [self.alice, self.bob])
        #expect(file.lockedOut.map(\.line) == [2])
        #expect(file.lockedOut.map(\.user) == ["old"])
        #expect(file.lockedOut.allSatisfy { !$0.reason.contains("secret") && !$0.reason.contains("abc") })
        #expect("\(file)" == text)
    }

    @Test("a user who is locked out by an unusable password hash can be given a new password or be deleted")
    func unlock() throws {
        let file = try PasswordFile("old:$6$abc$def\nbob:\(self.bob)\n")
        #expect(try "\(file.setting(user: "old", hash: self.alice))" == "old:\(self.alice)\nbob:\(self.bob)\n")
        #expect(file.removing(user: "old").map { "\($0)" } == "bob:\(self.bob)\n")
    }

    @Test("a user with an unusable password hash gets the same decoy SCRAM verifier as an unknown user")
    func lockedOutVerifier() throws {
        let users = "alice:\(self.alice)\nbob:\(self.bob)\n"
        let (with, without) = (try PasswordFile("old:x\n" + users), try PasswordFile(users))
        let verifier = PasswordTable(with).scramVerifier(for: "old")
        #expect(verifier == PasswordTable(without).scramVerifier(for: "old"))
        #expect(verifier.storedKey == [UInt8](repeating: 0, count: 32))
    }

    @Test("blanks around a user name in a password file are ignored, unless another entry has exactly that name")
    func indented() throws {
        let file = try PasswordFile("  alice :\(self.alice)\n\tbob:\(self.bob)\n # no user: this\n")
        #expect(file.hash(of: "alice") == self.alice)
        #expect(file.hash(of: "  alice ") == self.alice)
        #expect(file.hash(of: "bob") == self.bob)
        #expect(file.removing(user: "alice")?.users == ["bob"])
        #expect(try file.setting(user: "alice", hash: self.bob).hash(of: "  alice ") == nil)
        let both = try PasswordFile(" alice:\(self.alice)\nalice:\(self.bob)\n")
        #expect(both.hash(of: "alice") == self.bob)
        #expect(both.hash(of: " alice") == self.alice)
    }

    @Test(
        "a user name that a password file cannot represent, such as one with a colon, is refused",
        arguments: ["", "a:b", "#a", "a\nb", "a\rb"]
    )
    func wrongName(name: String) {
        #expect(throws: AccessFileError.self) { try PasswordFile().setting(user: name, hash: self.alice) }
    }

    // MARK: Unknown users

    /// Creates the users "u0", "u1" and so on, with these iteration counts.
    private func book(_ iterations: Int...) throws -> PasswordTable {
        var file = PasswordFile()
        for (index, rounds) in iterations.enumerated() {
            let hash = PasswordHash.make(password: [7], salt: [UInt8(index)], iterations: rounds)
            file = try file.setting(user: "u\(index)", hash: hash)
        }
        return PasswordTable(file)
    }

    @Test("each unknown user gets its own stable SCRAM salt")
    func nobody() throws {
        let book = try self.book(4096, 4096)
        #expect(book.scramVerifier(for: "u1") == book.hashes[UserName("u1")]?.scram)
        let first = book.scramVerifier(for: "eve")
        #expect(first == book.scramVerifier(for: "eve"))
        #expect(first.salt != book.scramVerifier(for: "mallory").salt)
        #expect(first.salt.count == 16 && first.iterations == 4096)
    }

    @Test("an unknown user's decoy SCRAM salt stays the same after a restart and after other users are added")
    func nobodyStill() throws {
        let first = try self.book(4096, 4096).scramVerifier(for: "eve")
        #expect(try self.book(4096, 4096).scramVerifier(for: "eve") == first)
        #expect(try self.book(4096, 4096, 4096).scramVerifier(for: "eve") == first)
        #expect(try self.book(4096, 4097).scramVerifier(for: "eve").salt != first.salt)
    }

    @Test("unknown users get stable decoy SCRAM iteration counts, distributed like those of real users")
    func nobodyRounds() throws {
        let book = try self.book(4096, 5000, 4096, 4096)
        var counts: [Int: Int] = [:]
        for number in 0..<1000 {
            let rounds = book.scramVerifier(for: "x\(number)").iterations
            #expect(book.scramVerifier(for: "x\(number)").iterations == rounds)
            counts[rounds, default: 0] += 1
        }
        #expect(counts.keys.sorted() == [4096, 5000])
        #expect((150...350).contains(counts[5000] ?? 0))
        #expect(try self.book().scramVerifier(for: "x").iterations == PasswordHash.defaultIterations)
    }

    @Test("checking a wrong password costs the same for every user name")
    func effort() throws {
        let key = Base64.encode([UInt8](repeating: 0, count: 64))
        let text = "a:\(self.alice)\nb:\(PasswordHash.make(password: "b", iterations: 5000))\nc:$7$101$AAAA$\(key)\n"
        let book = PasswordTable(try PasswordFile(text))
        #expect(book.effort == PasswordEffort(sha256Rounds: 5000, sha512Rounds: 101))
        func sum(_ user: String) -> PasswordEffort {
            let own = book.hashes[UserName(user)]?.effort
            let rest = book.effort.remaining(after: own)
            return PasswordEffort(
                sha256Rounds: rest.sha256Rounds + (own?.sha256Rounds ?? 0),
                sha512Rounds: rest.sha512Rounds + (own?.sha512Rounds ?? 0)
            )
        }
        for user in ["a", "b", "c", "nobody"] { #expect(sum(user) == book.effort) }
        #expect(try self.book().effort == PasswordEffort(sha256Rounds: PasswordHash.defaultIterations))
    }
}
