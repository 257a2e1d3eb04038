import NIOCore
import Testing

@testable import Cluster
@testable import DunlinClusterCore

@Suite("Choosing replica nodes")
struct ReplicaPlacementTests {
    typealias Member = ReplicaPlacement.Member

    private static let start = NIODeadline.uptimeNanoseconds(0)
    private static let names = ["a", "b", "c", "d", "e"]

    private static func members(without name: String) -> [Member] {
        self.names.filter { $0 != name }.map { Member(name: $0) }
    }

    /// The replica nodes of a primary, in order of preference.
    private static func ranking(_ primary: String) -> [String] {
        var choice = ReplicaPlacement(primary: Member(name: primary), count: 4)
        choice.onMembers(self.members(without: primary), now: self.start)
        return choice.chosen
    }

    @Test("a primary's replica nodes are the members that follow it in a fixed order that is the same on every node")
    func circle() {
        let circle = ["a"] + Self.ranking("a")
        #expect(Set(circle) == Set(Self.names))
        for (index, primary) in circle.enumerated() {
            var choice = ReplicaPlacement(primary: Member(name: primary), count: 2)
            choice.onMembers(Self.members(without: primary).reversed(), now: Self.start)
            #expect(choice.chosen == [circle[(index + 1) % 5], circle[(index + 2) % 5]])
        }
    }

    @Test("a member that refused a replica while stopping is chosen as a replica node again as soon as it restarts")
    func quickRestart() {
        var (choice, partner) = (ReplicaPlacement(primary: Member(name: "a"), count: 1), Member(name: "b"))
        choice.onMembers([partner], now: Self.start)
        choice.onGivenUp("b", .refused(.unwilling), now: Self.start)
        choice.onMembers([partner], now: Self.start)
        #expect(choice.chosen == [])
        partner.epoch += 1
        choice.onMembers([partner], now: Self.start)
        #expect(choice.chosen == ["b"])
    }

    @Test("a primary prefers replica nodes in another zone")
    func zones() {
        let ranking = Self.ranking("a")
        var choice = ReplicaPlacement(primary: Member(name: "a", zone: "x"), count: 2)
        choice.onMembers(
            ranking.map { Member(name: $0, zone: $0 == ranking[3] ? "y" : "x") },
            now: Self.start
        )
        #expect(choice.chosen == [ranking[3], ranking[0]])
    }

    @Test(
        "a member is not chosen as a replica node if it is unlinked, draining, diskless or has replication disabled",
        arguments: [
            Member(name: "b", isLinked: false),
            Member(name: "b", hasReplicas: false),
            Member(name: "b", isDraining: true), Member(name: "b", hasStorage: false),
        ]
    )
    func unfit(member: Member) {
        var choice = ReplicaPlacement(primary: Member(name: "a"), count: 1)
        choice.onMembers([member], now: Self.start)
        #expect(choice.chosen == [])
    }

    @Test("a primary without a disk may choose a member without a disk as its replica node")
    func memoryOnly() {
        var choice = ReplicaPlacement(primary: Member(name: "a", hasStorage: false), count: 1)
        choice.onMembers([Member(name: "b", hasStorage: false)], now: Self.start)
        #expect(choice.chosen == ["b"])
    }

    @Test("a primary switches to a preferred replica node after 30 seconds, but replaces a lost replica node at once")
    func better() {
        let ranking = Self.ranking("a")
        let worse = [Member(name: ranking[1])]
        let all = worse + [Member(name: ranking[0])]
        var choice = ReplicaPlacement(primary: Member(name: "a"), count: 1)
        choice.onMembers(worse, now: Self.start)
        choice.onMembers(all, now: Self.start)
        choice.onTime(Self.start + .seconds(29))
        #expect(choice.chosen == [ranking[1]])
        // The better member was briefly unreachable, so the 30 seconds start again.
        choice.onMembers(worse, now: Self.start + .seconds(29))
        choice.onMembers(all, now: Self.start + .seconds(29))
        choice.onTime(Self.start + .seconds(58))
        #expect(choice.chosen == [ranking[1]])
        choice.onTime(Self.start + .seconds(59))
        #expect(choice.chosen == [ranking[0]])
        choice.onMembers(worse, now: Self.start + .seconds(60))
        #expect(choice.chosen == [ranking[1]])
    }

    @Test("a replica node stays chosen while its link is briefly down")
    func brokenLink() {
        let ranking = Self.ranking("a")
        var choice = ReplicaPlacement(primary: Member(name: "a"), count: 1)
        choice.onMembers(ranking.map { Member(name: $0) }, now: Self.start)
        choice.onMembers(ranking.map { Member(name: $0, isLinked: $0 != ranking[0]) }, now: Self.start)
        #expect(choice.chosen == [ranking[0]])
    }

    @Test(
        "a primary soon retries a member that refused a replica, but backs off if the refusals waste long transfers",
        arguments: [
            (false, 5_000, [2, 2, 2]), (true, 5_000, [1, 2, 4, 8, 16, 30, 30]), (true, 500, [1, 2, 4, 5, 5]),
            (true, 10, [1, 2, 2]),
        ] as [(Bool, Int64, [Int64])]
    )
    func refusing(hadData: Bool, transferMilliseconds: Int64, pauses: [Int64]) {
        var choice = ReplicaPlacement(primary: Member(name: "a"), count: 1)
        var now = Self.start
        choice.onMembers([Member(name: "b")], now: now)
        for seconds in pauses {
            now = now + .milliseconds(transferMilliseconds)
            choice.onGivenUp("b", .refused(.diskShort), hadData: hadData, now: now)
            now = now + .seconds(seconds)
            choice.onTime(now - .milliseconds(1))
            #expect(choice.chosen == [])
            choice.onTime(now)
            #expect(choice.chosen == ["b"])
        }
    }

    @Test(
        "a primary chooses an unresponsive member last for its replica, and skips a member low on disk space for 30 s"
    )
    func failed() {
        var choice = ReplicaPlacement(primary: Member(name: "a"), count: 1)
        choice.onMembers([Member(name: "b")], now: Self.start)
        choice.onGivenUp("b", .unresponsive, now: Self.start)
        #expect(choice.chosen == ["b"])
        choice.onGivenUp("b", .refused(.diskShort), now: Self.start)
        #expect(choice.chosen == [])
        choice.onTime(Self.start + .seconds(30))
        #expect(choice.chosen == ["b"])
        for refusal in [ReplicaRefusal.missingBatch, .different] {
            choice.onGivenUp("b", .refused(refusal), now: Self.start + .seconds(30))
            #expect(choice.chosen == ["b"])
        }
        choice.onMembers([Member(name: "b"), Member(name: "c")], now: Self.start + .seconds(30))
        choice.onGivenUp("b", .unresponsive, now: Self.start + .seconds(30))
        #expect(choice.chosen == ["c"])
    }

    @Test("a member that refuses a replica and then leaves is chosen again when it returns")
    func restarted() {
        var choice = ReplicaPlacement(primary: Member(name: "a"), count: 1)
        choice.onMembers([Member(name: "b")], now: Self.start)
        choice.onGivenUp("b", .refused(.unwilling), now: Self.start)
        choice.onMembers([Member(name: "b")], now: Self.start)
        #expect(choice.chosen == [])
        choice.onMembers([], now: Self.start)
        choice.onMembers([Member(name: "b")], now: Self.start)
        #expect(choice.chosen == ["b"])
    }

    @Test("a primary uses a replica node in its own zone until an unresponsive node in another zone rejoins")
    func zoneReturns() {
        let (near, far) = (Member(name: "near", zone: "x"), Member(name: "far", zone: "y"))
        var choice = ReplicaPlacement(primary: Member(name: "a", zone: "x"), count: 1)
        choice.onMembers([near, far], now: Self.start)
        choice.onGivenUp("far", .unresponsive, now: Self.start)
        #expect(choice.chosen == ["near"] && choice.couldSpanMoreZones(than: ["near"]))
        choice.onMembers([near], now: Self.start)
        #expect(!choice.couldSpanMoreZones(than: ["near"]))
        choice.onMembers([near, far], now: Self.start)
        #expect(choice.chosen == ["far"] && !choice.couldSpanMoreZones(than: ["near", "far"]))
    }

    @Test("a primary with two replicas places them in two different zones, neither of which is its own")
    func spread() {
        var choice = ReplicaPlacement(primary: .init(name: "owner", zone: "a"), count: 2)
        let members = ["a1", "b1", "b2", "b3", "b4", "b5", "b6", "c1"].map {
            ReplicaPlacement.Member(name: $0, zone: String($0.prefix(1)))
        }
        choice.onMembers(members, now: .uptimeNanoseconds(0))
        #expect(Set(choice.chosen.map { $0.prefix(1) }) == ["b", "c"])
    }

    @Test(
        "a node with a data directory starts automatic replication only when another member also has a data directory"
    )
    func automatic() {
        let placement = ReplicaPlacement(primary: .init(name: "primary"), count: 1)
        let fitting = ReplicaPlacement.Member(name: "a")
        let diskless = ReplicaPlacement.Member(name: "b", hasReplicas: false, hasStorage: false)
        #expect(!placement.allowsReplication([]) && !placement.allowsReplication([diskless]))
        #expect(placement.allowsReplication([fitting, diskless]))
        #expect(
            placement.allowsReplication([fitting, .init(name: "unknown", isLinked: false, hasReplicas: false)])
        )
    }

    @Test(
        "if all zones have the same number of nodes, every node holds the same number of replicas",
        arguments: 1...4,
        1...3
    )
    func balancedZones(zones: Int, replicas: Int) {
        let all = (0..<4 * zones).map { Member(name: "node\($0)", zone: "zone\($0 % zones)") }
        var held: [String: Int] = [:]
        for primary in all {
            var choice = ReplicaPlacement(primary: primary, count: replicas)
            choice.onMembers(all.filter { $0 != primary }, now: Self.start)
            #expect(!choice.couldSpanMoreZones(than: choice.chosen))
            for name in choice.chosen { held[name, default: 0] += 1 }
        }
        #expect(all.allSatisfy { held[$0.name] == replicas })
    }
}
