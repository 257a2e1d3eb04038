import NIOCore
import Testing

@testable import DunlinClusterCore

@Suite("The member register")
struct MemberRegisterTests {
    private static let start = NIODeadline.uptimeNanoseconds(0)

    private static func register(_ names: String...) -> MemberRegister {
        var register = MemberRegister()
        for name in names { register.onPresent(NodeID(name: name, epoch: 5), address: "\(name):1") }
        return register
    }

    @Test(
        "after a forgotten member rejoins, merging an outdated member register does not mark it as forgotten again"
    )
    func merging() {
        var forgotten = Self.register("a")
        forgotten.onForgotten("a")
        var (returned, stale) = (forgotten, Self.register("a"))
        returned.onPresent(NodeID(name: "a", epoch: 1), address: "a:2")
        stale.merge(forgotten, ownName: "me")
        #expect(stale == forgotten)
        stale.merge(returned, ownName: "me")
        stale.merge(forgotten, ownName: "me")
        #expect(stale == returned && stale.entries["a"]?.isForgotten == false)
    }

    @Test("an absent member is listed as replaced by a new node only after the member's sessions have been recovered")
    func replacement() {
        var register = Self.register("a")
        register.onReplaced("a", by: "b")
        let before = register.absences(awaited: [NodeID(name: "a", epoch: 5)], failovers: FailoverCore()) { _ in false }
        #expect(before.map(\.sessions) == [.missing] && before[0].replacedBy == nil)
        #expect(register.absences(awaited: [], failovers: FailoverCore()) { _ in false }.map(\.replacedBy) == ["b"])
    }

    @Test("if a member and then its replacement leave gracefully, the member is listed as having lost its replacement")
    func lostReplacement() {
        var register = Self.register("left", "failed", "second", "third")
        register.onLeft("left")
        register.onReplaced("left", by: "second")
        register.onReplaced("failed", by: "third")
        func affected(present: Set<String> = []) -> [String] {
            register.absences(awaited: [], failovers: FailoverCore(), isPresent: present.contains)
                .filter(\.hasLostReplacement).map(\.name)
        }
        #expect(affected().isEmpty)
        for name in ["second", "third"] { register.onLeft(name) }
        #expect(affected() == ["left"])
        #expect(affected(present: ["second"]).isEmpty)
    }

    @Test("a failed member's sessions are no longer reported as missing once another node has adopted them all")
    func interruptedFailover() {
        let member = NodeID(name: "a", epoch: 5)
        var (adopter, other) = (Self.register("a"), Self.register("a"))
        func sessions() -> [MemberAbsence.Sessions] {
            other.merge(adopter, ownName: "me")
            return other.absences(awaited: [member], failovers: FailoverCore()) { _ in false }.map(\.sessions)
        }
        adopter.onAdopted(NodeID(name: "a", epoch: 4))
        #expect(sessions() == [.missing])
        adopter.onAdopted(member)
        #expect(sessions() == [.unconfirmed])
        adopter.onPresent(member, address: "a:1")
        #expect(sessions() == [.missing], "it has returned since")
    }

    @Test(
        "if a member fails after a new node joins, the new node replaces it only if at least three members were running"
    )
    func laterFailure() {
        func choice(
            peers: Set<String>,
            haveSessions: Bool = true,
            after time: TimeAmount = .minutes(1),
            epoch: UInt64 = 5
        ) -> String? {
            let register = Self.register("a", "b", "c", "me")
            var choice = ReplacementChoice(now: Self.start)
            choice.onRegister(register, own: NodeID(name: "me", epoch: epoch))
            for name in peers { choice.onPresent(name) }
            choice.onServing(peers: peers, haveSessions: haveSessions)
            return choice.member(in: register, for: "me", now: Self.start + time) { $0 != "a" }
        }
        #expect(choice(peers: ["a", "b", "c"]) == "a" && choice(peers: ["b"]) == "a")
        #expect(choice(peers: ["a", "b"]) == nil && choice(peers: ["a", "b", "c"], haveSessions: false) == nil)
        #expect(choice(peers: ["a", "b", "c"], after: .hours(2)) == nil)
        #expect(choice(peers: ["b"], epoch: 6) == nil, "the name is not new")
    }

    @Test("a full member register evicts forgotten members and keeps offline ones")
    func limit() {
        var register = Self.register("absent")
        for number in 0..<600 {
            register.onPresent(NodeID(name: "n\(number)", epoch: 9), address: "")
            register.onForgotten("n\(number)")
        }
        #expect(register.entries.count == 512 && register.entries["absent"] != nil)
    }
}
