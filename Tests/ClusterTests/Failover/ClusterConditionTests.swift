import NIOCore
import Testing

@testable import DunlinClusterCore

@Suite("When sessions record and retain acknowledgements")
struct ClusterConditionTests {
    private let start = NIODeadline.uptimeNanoseconds(1)

    @Test("a node without an in-sync replica considers the cluster unhealthy only if a replica was in sync before")
    func replication() {
        var core = FailoverCore()
        var health: [Bool] = []
        for isInSync in [false, true, false] {
            core.onReplication(isInSync: isInSync, now: self.start)
            health.append(core.isHealthy(at: self.start))
        }
        #expect(health == [true, true, false])
    }

    @Test(
        "a node learns from a peer how long a member has been gone, and whether it left gracefully",
        arguments: [false, true]
    )
    func absences(hasLeft: Bool) {
        var witness = FailoverCore()
        witness.onAbsent("a", now: self.start)
        if hasLeft { witness.members.onLeft(NodeID(name: "a", epoch: 1), now: self.start) }
        let later: NIODeadline = self.start + .hours(23)
        var core = FailoverCore()
        core.learn(witness.members.recentAbsences(at: later), now: later)
        core.learn([AbsentMember(name: "a", ageSeconds: 0, hasLeft: false)], now: later)
        core.learn([AbsentMember(name: "b", ageSeconds: .max, hasLeft: false)], now: later)
        core.onTime(later, isSettled: true)
        #expect(core.isHealthy(at: later) == hasLeft)
        #expect(core.members.hasRecentAbsence)
        core.onTime(later + .hours(1), isSettled: true)
        #expect(!core.members.hasRecentAbsence)
        witness.members.onLinkUp("a")
        #expect(!witness.members.hasRecentAbsence)
    }

    @Test("a node that only presumes a member to be absent does not tell its peers until a peer confirms the absence")
    func presumed() {
        var core = FailoverCore()
        core.learn([AbsentMember(name: "a", ageSeconds: 0, hasLeft: false)], isPresumed: true, now: self.start)
        #expect(core.members.hasRecentAbsence)
        #expect(core.members.recentAbsences(at: self.start).isEmpty)
        let report = [AbsentMember(name: "a", ageSeconds: 60, hasLeft: true)]
        core.learn(report, now: self.start)
        #expect(core.members.recentAbsences(at: self.start) == report)
    }

    @Test("a list of unreachable members has a fixed encoding, and a truncated or oversized one is rejected")
    func encoding() throws {
        let member = AbsentMember(name: "a", ageSeconds: 258, hasLeft: true)
        let message = MigrationMessage.absences([member])
        let bytes: [UInt8] = [26, 1, 1, 0x61, 0, 0, 1, 2, 1]
        let decoded: MigrationMessage = try MigrationMessage.decode(ByteBuffer(bytes: bytes))
        #expect(decoded == message)
        #expect(message.encode() == ByteBuffer(bytes: bytes))
        var invalid: [ByteBuffer] = [MigrationMessage.absences(Array(repeating: member, count: 1_001)).encode()]
        for length in 0..<bytes.count { invalid.append(ByteBuffer(bytes: bytes[..<length])) }
        for body in invalid {
            let result: MigrationMessage? = try? MigrationMessage.decode(body)
            #expect(result == nil)
        }
    }
}
