import Testing

@testable import DunlinAuth

@Suite struct DirectoryChangeTests {
    private static func sample() throws -> CoreReplica {
        try CoreReplica(
            .setRole(name: "r", role: .init(read: ["a/%u/#"])),
            .addUser(name: "u", user: .init(passwordHash: CoreReplica.hash(1), roles: ["r"], clientID: "c"))
        )
    }

    @Test("an invalid or conflicting change to the user directory is refused and leaves its records unchanged")
    func aRefusedChangeHasNoEffect() throws {
        let cases: [(DirectoryChange, DirectoryRefusal.Kind)] = [
            (.addUser(name: "u", user: .init()), .conflict),
            (.deleteRole(name: "r"), .conflict),
            (.addUser(name: "", user: .init()), .invalid),
            (.addUser(name: "a\0", user: .init()), .invalid),
            (.addUser(name: String(repeating: "a", count: 65_536), user: .init()), .invalid),
            (.addUser(name: "v", user: .init(roles: ["x"])), .invalid),
            (.grant(name: "u", role: "x"), .invalid),
            (.revoke(name: "u", role: "x"), .invalid),
            (.updateUser(name: "u", update: .init(roles: ["x"])), .invalid),
            (.setPassword(name: "u", hash: "plain"), .invalid),
            (.setRole(name: "r", role: .init(deny: ["#/a"])), .invalid),
            (.updateRole(name: "r", read: ["$share/g/a"], write: nil, deny: nil), .invalid),
            (.addBan(kind: .address, value: "host", seconds: nil, reason: nil), .invalid),
            (.addBan(kind: .user, value: "u", seconds: 0, reason: nil), .invalid),
            (.addBan(kind: .user, value: "u", seconds: .max, reason: nil), .invalid),
            (.setDisabled(name: "x", isDisabled: true), .notFound),
            (.deleteUser(name: "x"), .notFound),
            (.deleteRole(name: "x"), .notFound),
            (.deleteBan(kind: .user, value: "u"), .notFound),
        ]
        var replica = try Self.sample()
        let before = replica.records
        for (change, kind) in cases { #expect(replica.refusal(change) == kind, "\(change)") }
        #expect(replica.records == before)
    }

    @Test("updating a user or role in the user directory changes only the given fields")
    func anUpdateChangesOnlyTheGivenFields() throws {
        var replica = try Self.sample()
        #expect(!replica.mayLogIn("u", clientID: "d"))
        try replica.apply(.updateUser(name: "u", update: .init(clientID: .clear)))
        try replica.apply(.updateRole(name: "r", read: nil, write: nil, deny: ["a/u/x"]))
        #expect(replica.mayLogIn("u", clientID: "d"))
        #expect(replica.directory.account(named: "u")?.passwordHashes.count == 1)
        #expect(replica.readable(by: "u", ["a/u", "a/u/x", "a/v"]) == ["a/u"])
    }

    @Test("each deletion of a directory user raises that user's deletion timestamp, even if the clock goes back")
    func everyDeletionRaisesTheStampEvenIfTheClockGoesBack() throws {
        var replica = try Self.sample()
        for expected: Int64 in [1_000_000, 1_000_001] {
            try replica.apply(.deleteUser(name: "u"))
            #expect(replica.refusal(.setDisabled(name: "u", isDisabled: false)) == .notFound)
            try replica.apply(.addUser(name: "u", user: .init()))
            #expect(replica.directory.account(named: "u")?.deletionStamp == expected)
            replica.now = -5
        }
        try replica.apply(.deleteRole(name: "r"))
    }

    @Test("the user directory treats wildcards and escapes in user names literally, and does not normalize Unicode")
    func namesStayText() throws {
        var replica = try Self.sample()
        let names = ["\u{e9}", "e\u{301}", "%C3%A9", "#", "+", "u/x", "%c", "a\n\"<b>"]
        for name in names {
            try replica.apply(.addUser(name: name, user: .init(roles: ["r"])))
            #expect(replica.readable(by: name, ["a/u/x", "a/c"]).isEmpty)
            #expect(!DirectoryChange.deleteUser(name: name).description.contains("\n"))
        }
        #expect(Set(names.map { DirectoryKey.user($0).settingName }).count == names.count)
        #expect(DirectoryKey.ban(.client, "a/\n%").settingName == "directory/client-ban/a/%0A%25")
    }

    @Test("descriptions of the user directory and its changes omit password hashes")
    func descriptionsOmitHashes() throws {
        let replica = try Self.sample()
        let hash = CoreReplica.hash(1)
        let values: [Any] = [
            replica.directory, replica.records, replica.directory.account(named: "u") as Any,
            DirectoryChange.setPassword(name: "u", hash: hash), DirectoryUserUpdate(passwordHash: .set(hash)),
        ]
        #expect(!String(reflecting: values).contains("$"))
    }

    @Test("at the user directory's size limits, additions are refused, but revocations and merges still succeed")
    func limitsExemptRevocationsMergesAndHistory() throws {
        var replica = try CoreReplica(seed: 2)
        replica.directory = Directory(limits: DirectoryLimits(recordsMax: 1, recordBytesMax: 20))
        for _ in 0..<5 { try replica.apply(.setRole(name: "s", role: .init())) }
        try replica.apply(.addUser(name: "v", user: .init()))
        #expect(replica.refusal(.addUser(name: "w", user: .init())) == .conflict)
        #expect(replica.refusal(.setRole(name: "t", role: .init())) == .conflict)
        replica = replica.merged(try Self.sample())
        #expect(replica.refusal(.grant(name: "u", role: "s")) == .invalid)
        try replica.apply(.setPassword(name: "u", hash: CoreReplica.hash(2)))
        try replica.apply(.setDisabled(name: "u", isDisabled: true))
        try replica.apply(.revoke(name: "u", role: "r"))
        for name in ["u", "v"] {
            try replica.apply(.addBan(kind: .user, value: name, seconds: nil, reason: nil))
            try replica.apply(.deleteUser(name: name))
        }
        try replica.apply(.addUser(name: "w", user: .init()))
    }

    @Test("an import into the user directory skips existing and deleted names, and fails if an existing role differs")
    func anImportSkipsHeldNamesAndNeverGrantsADifferentRole() throws {
        var replica = try Self.sample()
        try replica.apply(.deleteUser(name: "u"))
        var batch = DirectoryImport(
            roles: [.init(name: "r", role: .init()), .init(name: "s", role: .init())],
            users: [.init(name: "u", user: .init()), .init(name: "v", user: .init(roles: ["r", "s"]))]
        )
        #expect(replica.refusal(.importBatch(batch)) == .conflict)
        batch.roles[0].role.read = ["a/%u/#"]
        #expect(try replica.apply(.importBatch(batch)) == [.role("s"), .user("v")])
        #expect(try replica.apply(.importBatch(batch)).isEmpty)
    }

    @Test("a timed ban is enforced and listed until it expires")
    func aBanExpires() throws {
        var replica = try CoreReplica(
            .addBan(kind: .client, value: "c", seconds: 2, reason: nil),
            .updateBan(kind: .client, value: "c", seconds: nil, reason: "noisy")
        )
        replica.now += 1999
        #expect(replica.isBanned(client: "c") && !replica.isBanned(user: "c"))
        let listed = ListedBan(kind: .client, value: "c", seconds: 1, reason: "noisy", conflict: false)
        #expect(replica.directory.bans(limit: 9, now: replica.now).items == [listed])
        replica.now += 1
        #expect(!replica.isBanned(client: "c"))
        #expect(replica.directory.bans(limit: 9, now: replica.now).items.isEmpty)
    }

    @Test("an address ban covers its whole range, and an IPv6 ban does not cover IPv4 clients")
    func anAddressBanCoversItsRangeInItsOwnFamily() throws {
        var replica = try CoreReplica(
            .addBan(kind: .address, value: "127.1.2.3/23", seconds: nil, reason: nil),
            .addBan(kind: .address, value: "::/0", seconds: nil, reason: nil)
        )
        let zeros = [UInt8](repeating: 0, count: 10)
        #expect(replica.isBanned(address: [127, 1, 3, 255]))
        #expect(replica.isBanned(address: zeros + [255, 255, 127, 1, 2, 0]))
        #expect(replica.isBanned(address: zeros + [0, 0, 0, 0, 0, 1]))
        #expect(!replica.isBanned(address: zeros + [255, 255, 127, 1, 4, 0]))
        #expect(!replica.isBanned(address: []))
        try replica.apply(.deleteBan(kind: .address, value: "::ffff:127.1.3.0/119"))
        #expect(!replica.isBanned(address: [127, 1, 3, 255]))
    }

    @Test("address ranges have one canonical form, and invalid ones are refused")
    func addressesHaveOneSpelling() {
        let spellings = [
            "192.0.2.1/32": "192.0.2.1", "192.0.2.255/25": "192.0.2.128/25", "::FFFF:c000:201": "192.0.2.1",
            "2001:0DB8:0:0:1:0:0:1": "2001:db8::1:0:0:1", "1:2:3:4:5:6:7::": "1:2:3:4:5:6:7:0", "::": "::",
            "2001:db8::1/32": "2001:db8::/32", "::ffff:0:0/96": "0.0.0.0/0", "::ffff:0:0/95": "::fffe:0:0/95",
        ]
        for (text, canonical) in spellings {
            #expect(AddressRange(text)?.description == canonical)
            #expect(AddressRange(canonical)?.description == canonical)
        }
        let invalid = [
            "", "/", "1.2.3", "1.2.3.256", "01.2.3.4", "1.2.3.4/", "1.2.3.4/33", "1.2.3.4/-0", "::/129", ":::",
            "1::2::3",
            "::+1", "1:2", "1.2.3.4::", "fe80::1%eth0", "1:2:3:4::5:6:7:8",
        ]
        for text in invalid { #expect(AddressRange(text) == nil, "\(text)") }
    }

    @Test("users and bans are listed completely and in order for any page size", arguments: [1, 7, 30, Int.max])
    func listsAreSortedAndPaged(limit: Int) throws {
        var replica = try CoreReplica()
        for number in 0..<40 {
            try replica.apply(.addUser(name: "\(number)", user: .init()))
            if number >= 30 { try replica.apply(.deleteUser(name: "\(number)")) }
            try replica.apply(
                .addBan(kind: number < 20 ? .client : .user, value: "\(number + 10)", seconds: nil, reason: nil)
            )
        }
        var users = [replica.directory.users(limit: limit)]
        while let next = users.last?.next { users.append(replica.directory.users(after: next, limit: limit)) }
        #expect(users.flatMap(\.items).map(\.name) == (0..<30).map { "\($0)" }.sorted())
        #expect(users.allSatisfy { $0.total == 30 && (1...limit).contains($0.items.count) })
        var bans = [replica.directory.bans(limit: limit, now: 0)]
        while let next = bans.last?.next { bans.append(replica.directory.bans(after: next, limit: limit, now: 0)) }
        #expect(bans.flatMap(\.items).map(\.value) == (10..<50).map { "\($0)" })
    }

    @Test(
        "the user directory's password hashing cost rises and falls as a user with a costly hash is added and deleted"
    )
    func thePasswordEffortFollowsTheCurrentHashes() throws {
        var replica = try Self.sample()
        try replica.apply(.addUser(name: "v", user: .init(passwordHash: CoreReplica.hash(1, iterations: 9000))))
        #expect(replica.directory.passwordEffort == PasswordEffort(sha256Rounds: 9000))
        try replica.apply(.deleteUser(name: "v"))
        #expect(replica.directory.scramIterations == [4096: 1])
    }
}
