import TestSupport
import Testing

@testable import DunlinAuth

@Suite(.serialized) struct DirectoryMergeTests {
    private static let seeds: Range<UInt64> = 0..<TestEnvironment.scaled(20, full: 200)
    private static let filters = [
        "#", "+", "+/#", "a", "a/#", "a/+", "+/b", "/#", "+/+", "a/%u", "%c/#", "$s/#", "$s/b",
    ]
    private static let topics = ["a", "b", "/", "a/", "a/b", "a/u", "c/b", "a/b/c", "$s", "$s/b"]

    private static func sample() throws -> CoreReplica {
        try CoreReplica(
            .setRole(name: "r", role: .init(read: ["#"])),
            .setRole(name: "s", role: .init(read: ["$s"], deny: ["b"])),
            .addUser(name: "u", user: .init(passwordHash: CoreReplica.hash(0), roles: ["r"]))
        )
    }

    private static func role(_ random: inout SplitMix64) -> DirectoryRole {
        let filters = Self.filters.shuffled(using: &random)
        return DirectoryRole(read: Array(filters[..<3]), deny: Bool.random(using: &random) ? [filters[3]] : [])
    }

    private static func change(_ random: inout SplitMix64) -> DirectoryChange {
        let role = Bool.random(using: &random) ? "r" : "s"
        let changes: [DirectoryChange] = [
            .addUser(name: "u", user: .init(roles: [role])), .deleteUser(name: "u"),
            .setPassword(name: "u", hash: CoreReplica.hash(.random(in: 0...2, using: &random))),
            .setDisabled(name: "u", isDisabled: .random(using: &random)),
            .grant(name: "u", role: role), .revoke(name: "u", role: role),
            .setRole(name: role, role: Self.role(&random)), .deleteRole(name: role),
            .addBan(kind: .user, value: "u", seconds: 5, reason: nil), .deleteBan(kind: .user, value: "u"),
        ]
        return changes[.random(in: changes.indices, using: &random)]
    }

    /// Returns every state that three nodes pass through in a random history with wrong clocks, partial exchanges,
    /// restored backups and cloned disks.
    private static func history(_ random: inout SplitMix64) throws -> [CoreReplica] {
        var nodes = Array(repeating: try Self.sample(), count: 3)
        var states = [nodes[0]]
        for _ in 0..<40 {
            let index = Int.random(in: 0..<3, using: &random)
            let earlier = states[.random(in: states.indices, using: &random)]
            switch Int.random(in: 0..<8, using: &random) {
            case 0: nodes[index] = earlier
            case 1: nodes[index].directory.merge(earlier.records.filter { _ in Bool.random(using: &random) })
            case 2: nodes[index] = nodes[index].merged(nodes[(index + 1) % 3])
            default:
                nodes[index].generator = SplitMix64(seed: random.next())
                nodes[index].now = .random(in: .min ... .max, using: &random)
                _ = nodes[index].refusal(Self.change(&random))
            }
            states.append(nodes[index])
        }
        return states
    }

    @Test("merging user directories is commutative, associative and idempotent")
    func mergingIsCommutativeAssociativeAndIdempotent() throws {
        for seed in Self.seeds {
            var random = SplitMix64(seed: seed)
            let states = try Self.history(&random).shuffled(using: &random)
            let (a, b, c) = (states[0], states[1], states[2])
            #expect(a.merged(b).records == b.merged(a).records, "seed \(seed)")
            #expect(a.merged(b).merged(c).records == a.merged(b.merged(c)).records, "seed \(seed)")
            #expect(a.merged(b).merged(b).merged(a).records == a.merged(b).records, "seed \(seed)")
        }
    }

    @Test("replicas of the user directory converge in any merge order, and an earlier state never undoes a change")
    func replicasConvergeAndNoEarlierStateUndoesAChange() throws {
        for seed in Self.seeds {
            var random = SplitMix64(seed: seed)
            let records = try Self.history(&random).flatMap(\.records)
            var (one, other) = (try CoreReplica(seed: random.next()), Directory())
            one.directory.merge(records)
            other.merge(records.shuffled(using: &random))
            let restarted = try CoreReplica().merged(one).directory
            for directory in [one.directory, other] {
                #expect(directory.digests == restarted.digests, "seed \(seed)")
                #expect(directory.index.grants == restarted.index.grants, "seed \(seed)")
                #expect(directory.users(limit: 9) == restarted.users(limit: 9), "seed \(seed)")
                #expect(directory.roles(limit: 9) == restarted.roles(limit: 9), "seed \(seed)")
                #expect(directory.conflicts(now: 0) == restarted.conflicts(now: 0), "seed \(seed)")
            }
            for _ in 0..<5 { _ = one.refusal(Self.change(&random)) }
            #expect(one.directory.merge(records).isEmpty, "seed \(seed)")
        }
    }

    @Test("a revocation in the user directory stays in effect after a merge with any concurrent changes")
    func aRevocationOutweighsEveryConcurrentHistory() throws {
        for seed in Self.seeds {
            var random = SplitMix64(seed: seed)
            let states = try Self.history(&random)
            let records = states.flatMap(\.records)
            let revocations: [(DirectoryChange, (CoreReplica) -> Bool)] = [
                (.deleteUser(name: "u"), { !$0.mayLogIn("u") }),
                (.setDisabled(name: "u", isDisabled: true), { !$0.mayLogIn("u") }),
                (.updateUser(name: "u", update: .init(roles: [])), { $0.readable(by: "u", Self.topics).isEmpty }),
                (.addBan(kind: .user, value: "u", seconds: nil, reason: nil), { $0.isBanned(user: "u") }),
            ]
            for (change, holds) in revocations {
                var replica = states[.random(in: states.indices, using: &random)]
                replica.generator = SplitMix64(seed: random.next())
                guard replica.refusal(change) == nil else { continue }
                replica.directory.merge(records)
                #expect(holds(replica), "seed \(seed): \(change)")
            }
        }
    }

    @Test("conflicting versions of a role allow exactly the topics that both allow")
    func conflictingRolesAllowExactlyWhatBothAllow() throws {
        var random = SplitMix64(seed: 7)
        for _ in 0..<Self.seeds.count * 5 {
            var replica = try Self.sample()
            let changes = (0..<2).map { _ in DirectoryChange.setRole(name: "r", role: Self.role(&random)) }
            var expected = Self.topics
            for change in changes {
                try replica.apply(change)
                expected = replica.readable(by: "u", expected)
            }
            try replica.concurrently(changes[0], changes[1])
            #expect(replica.readable(by: "u", Self.topics) == expected)
        }
    }

    @Test("concurrent edits to a directory user stay in conflict until later edits make both versions equal")
    func anEditAppliesToEveryVersionUntilTheyAgree() throws {
        var replica = try Self.sample()
        try replica.concurrently(.setPassword(name: "u", hash: CoreReplica.hash(1)), .grant(name: "u", role: "s"))
        #expect(replica.readable(by: "u", ["a", "b", "$s"]) == ["a"])
        try replica.apply(.grant(name: "u", role: "s"))
        #expect(replica.readable(by: "u", ["a", "b", "$s"]) == ["a", "$s"])
        #expect(replica.directory.account(named: "u")?.passwordHashes.count == 2)
        #expect(replica.directory.conflicts(now: 0) == [.user("u")])
        try replica.apply(.setPassword(name: "u", hash: CoreReplica.hash(2)))
        try replica.concurrently(.revoke(name: "u", role: "s"), .revoke(name: "u", role: "s"))
        #expect(replica.directory.conflicts(now: 0).isEmpty)
    }

    @Test("removing a directory user's password takes precedence over a concurrent password change")
    func removingAPasswordOutweighsChangingIt() throws {
        var replica = try Self.sample()
        try replica.concurrently(
            .setPassword(name: "u", hash: CoreReplica.hash(1)),
            .updateUser(name: "u", update: .init(passwordHash: .clear))
        )
        #expect(replica.directory.account(named: "u")?.passwordHashes == [])
    }

    @Test("a deleted role's deny rules still apply, and a user with an unknown role can read nothing")
    func aDeletedRoleStillDeniesAndAnUnknownOneAllowsNothing() throws {
        var replica = try Self.sample()
        try replica.concurrently(.deleteRole(name: "s"), .grant(name: "u", role: "s"))
        #expect(replica.readable(by: "u", ["a", "b", "$s"]) == ["a"])
        var partial = try CoreReplica()
        partial.directory.merge(replica.records.filter { $0.key != .role("s") })
        #expect(partial.readable(by: "u", Self.topics).isEmpty)
        try replica.apply(.revoke(name: "u", role: "s"))
        #expect(replica.readable(by: "u", ["b"]) == ["b"])
    }

    @Test("cloned replicas of the user directory converge even if they generate the same version identifier")
    func clonesThatDrawTheSameIdentifierConverge() throws {
        var (one, other) = (try Self.sample(), try Self.sample())
        try one.apply(.deleteUser(name: "u"))
        try other.apply(.grant(name: "u", role: "s"))
        #expect(one.merged(other).records == other.merged(one).records)
        #expect(!other.merged(one).mayLogIn("u"))
    }
}
