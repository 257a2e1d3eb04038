import NIOCore
import TestSupport
import Testing

@testable import Cluster
@testable import DunlinClusterCore

@Suite("Early adoption of an unreachable node's sessions")
struct EarlyAdoptionTests {
    private let primary = NodeID(name: "a", epoch: 7)

    private func at(_ time: TimeAmount) -> NIODeadline { NIODeadline.uptimeNanoseconds(0) + time }

    private func notice(at host: String, batch: UInt64, isDead: Bool = false) -> PromotionNotice {
        PromotionNotice(
            primary: self.primary,
            node: NodeID(name: "a~\(host)", epoch: 8),
            port: 1,
            batch: batch,
            isPrimaryDead: isDead
        )
    }

    // MARK: FailoverCore

    @Test("of two promoted replicas, the newer wins, but with several replica nodes, proof of the primary's death wins")
    func admission() {
        var core = FailoverCore()
        func admit(_ batch: UInt64, isDead: Bool = false, several: Bool = false) -> String {
            switch core.admit(self.notice(at: "c", batch: batch, isDead: isDead), at: "c", hasSeveralReplicas: several)
            {
            case .accept: return "accept"
            case .replace(let other): return "replace \(other.host)"
            case .standBy: return "stand by"
            case .outdated: return "outdated"
            }
        }
        core.note(LinkHello.FailoverRecord(epoch: 7, batch: 2), of: "a")
        let first: [String] = [admit(2), admit(3)]
        #expect(first == ["outdated", "accept"])
        #expect(core.outdatedPromotedReplicas["c"]?.count == 1)
        #expect(core.failoverRecords.isEmpty)
        core.promotedReplicas[self.primary] = KnownPromotion(notice: self.notice(at: "b", batch: 5), host: "b")
        let rivals: [String] = [admit(4, isDead: true), admit(6), admit(4, isDead: true, several: true)]
        #expect(rivals == ["stand by", "replace b", "replace b"])
        #expect(core.promotedReplicas[self.primary]?.standby?.host == "c")
    }

    @Test("a node keeps a member's latest failover record, in whatever order the records arrive")
    func failoverRecords() {
        for seed in UInt64(0)..<20 {
            var random = SplitMix64(seed: seed)
            var core = FailoverCore()
            for number in Array(UInt64(0)..<32).shuffled(using: &random) {
                core.note(LinkHello.FailoverRecord(epoch: number / 4, batch: number % 4), of: "a")
            }
            #expect(
                core.failoverRecord(of: "a", before: 8) == LinkHello.FailoverRecord(epoch: 7, batch: 3),
                "seed \(seed)"
            )
            #expect(core.failoverRecord(of: "a", before: 7) == nil)
            #expect(!core.isRecovered(self.primary, through: 4))
        }
    }

    @Test("a node expects a replica to be promoted only while the member that holds it is reachable")
    func expectedPromotion() {
        var core = FailoverCore()
        core.heldReplicas["b"] = [self.primary]
        let known: [Bool] = ["a", "b"].map { (name: String) in core.knowsReplicatedSessions { $0 == name } }
        #expect(known == [true, false])
        #expect(core.expectsPromotion(of: self.primary))
        core.onAbsent("b", now: self.at(.zero))
        #expect(!core.expectsPromotion(of: self.primary))
    }

    @Test("a dead member keeps the cluster unhealthy for a day, unless it is forgotten", arguments: [false, true])
    func health(isForgotten: Bool) {
        var core = FailoverCore()
        core.onAbsent("a", now: self.at(.zero))
        if isForgotten { core.members.onForgotten("a") }
        core.onTime(self.at(.hours(23)), isSettled: true)
        #expect(core.isHealthy(at: self.at(.hours(23))) == isForgotten)
        core.onTime(self.at(.hours(24)), isSettled: true)
        #expect(core.isHealthy(at: self.at(.hours(24))))
    }

    @Test(
        "after a fault, out-of-sync links delay the cluster's return to health, but have no effect once it is healthy"
    )
    func disturbance() {
        var core = FailoverCore()
        core.onDisturbance(now: self.at(.zero))
        core.onTime(self.at(.seconds(59)), isSettled: false)
        #expect(!core.isHealthy(at: self.at(.seconds(118))))
        core.onTime(self.at(.seconds(119)), isSettled: false)
        #expect(core.isHealthy(at: self.at(.seconds(119))))
    }

    // MARK: PromotionCore

    @Test(
        "shortly after promoting an unreachable primary's replica, a node adopts its sessions exactly once",
        arguments: [false, true],
        [false, true]
    )
    func adoption(isDoubtful: Bool, returns: Bool) {
        var core = PromotionCore()
        let doubtful: Set<NodeID> = isDoubtful ? [self.primary] : []
        let wait: Int64 = isDoubtful ? 2_000 : 250
        core.onPeerLost(self.primary, isDead: isDoubtful, now: self.at(.zero))
        let steps: [[PromotionCore.Instruction]] = [
            [], [.promote(self.primary, isPrimaryDead: false)], [.adopt(self.primary)], [],
        ]
        var now: NIODeadline = self.at(.milliseconds(wait - 1))
        for expected in steps {
            let decided = core.decide(replicas: [self.primary], doubtful: doubtful, now: now)
            #expect(decided == expected)
            now = now + TimeAmount.milliseconds(1)
        }
        if returns {
            core.onAlive(self.primary, resumesSessions: true)
        } else {
            core.onPeerLost(self.primary, isDead: true, now: now)
        }
        let last = core.decide(replicas: [], now: now)
        let expected: PromotionCore.Instruction = returns ? .close(self.primary) : .settle(self.primary)
        #expect(last == [expected])
    }

    @Test("the replica of a primary that has not been seen since startup is not promoted for five minutes")
    func presumedAbsence() {
        var core = PromotionCore()
        for seconds in [0, 299, 300] as [Int64] {
            let decided = core.decide(replicas: [self.primary], now: self.at(.seconds(seconds)))
            let isEarly: Bool = seconds < 300
            #expect(decided.isEmpty == isEarly)
        }
    }

    // MARK: Control messages

    @Test("the messages for transfer claims, held replicas and ended sessions encode to the documented bytes")
    func controlMessages() throws {
        let claim = MigrationMessage.Claim(
            number: 1,
            epoch: 2,
            discards: false,
            clientID: "c",
            userName: nil,
            isTransfer: true
        )
        let cases: [(MigrationMessage, [UInt8])] = [
            (.claim(claim), [1, 1, 0, 0, 0, 0, 0, 0, 0, 2, 4, 1, 0x63]),
            (.heldReplicas([]), [24, 0, 0]),
            (.heldReplicas([self.primary]), [24, 0, 1, 0, 0, 0, 0, 0, 0, 0, 7, 1, 0x61]),
            (.ended(ByteBuffer(repeating: 0, count: 4)), [25, 0, 0, 0, 0, 0]),
        ]
        for (message, bytes) in cases {
            let body = ByteBuffer(bytes: bytes)
            let decoded: MigrationMessage = try MigrationMessage.decode(body)
            #expect(decoded == message)
            #expect(message.encode() == body)
            // The broker validates the list of ended sessions.
            if case .ended = message { continue }
            for length in 0..<bytes.count {
                let truncated: MigrationMessage? = try? MigrationMessage.decode(ByteBuffer(bytes: bytes[..<length]))
                #expect(truncated == nil)
            }
        }
    }
}
