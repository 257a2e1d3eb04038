import NIOCore
import Testing

@testable import Cluster
@testable import DunlinClusterCore

@Suite("When a replica is promoted")
struct PromotionCoreTests {
    private let primary = NodeID(name: "a", epoch: 7)
    private let start = NIODeadline.uptimeNanoseconds(1_000_000_000)

    private func core() -> PromotionCore {
        var core = PromotionCore()
        core.onAlive(self.primary, resumesSessions: true)
        return core
    }

    @Test("a replica is not promoted while its primary lives, and is promoted at once on proof of death")
    func provenDeath() {
        var core = self.core()
        #expect(core.decide(replicas: [self.primary], now: self.start).isEmpty)
        core.onPeerLost(self.primary, isDead: true, now: self.start)
        #expect(core.decide(replicas: [self.primary], now: self.start) == [.promote(self.primary, isPrimaryDead: true)])
        #expect(core.decide(replicas: [], now: self.start + .hours(1)).isEmpty)
    }

    @Test("if a dead primary's replica may be outdated, it is promoted only after 2 s or when a client connects")
    func doubt() {
        for comes in [true, false] {
            var core = self.core()
            core.onPeerLost(self.primary, isDead: true, now: self.start)
            #expect(core.dead == [self.primary])
            let decide = { (core: inout PromotionCore, replicas: [NodeID], now: NIODeadline) in
                core.decide(replicas: replicas, doubtful: [self.primary], now: now)
            }
            #expect(decide(&core, [self.primary], self.start + .milliseconds(100)).isEmpty)
            if comes { core.onClient(of: self.primary, now: self.start + .milliseconds(100)) }
            let now = self.start + (comes ? .milliseconds(100) : .seconds(2))
            #expect(decide(&core, [self.primary], now) == [.promote(self.primary, isPrimaryDead: false)])
            #expect(decide(&core, [], self.start + .minutes(29)) == [.adopt(self.primary)])
            if comes {
                #expect(decide(&core, [], self.start + .minutes(30)) == [.settle(self.primary)])
            } else {
                // The other nodes have confirmed that they have no newer replica.
                #expect(core.decide(replicas: [], now: self.start + .minutes(29)) == [.settle(self.primary)])
            }
        }
    }

    @Test("a dead primary's replica is not promoted until it is complete")
    func noReplica() {
        var core = self.core()
        core.onPeerLost(self.primary, isDead: true, now: self.start)
        #expect(core.decide(replicas: [], now: self.start).isEmpty)
        #expect(core.decide(replicas: [self.primary], now: self.start) == [.promote(self.primary, isPrimaryDead: true)])
    }

    @Test("if a primary is not proven dead, its replica is promoted after a delay or when one of its clients connects")
    func unresponsivePrimary() {
        for comes in [true, false] {
            var core = self.core()
            core.onPeerLost(self.primary, isDead: false, now: self.start)
            #expect(core.decide(replicas: [self.primary], now: self.start + .milliseconds(100)).isEmpty)
            let now = self.start + (comes ? .milliseconds(100) : .seconds(2))
            if comes { core.onClient(of: self.primary, now: now) }
            #expect(core.decide(replicas: [self.primary], now: now) == [.promote(self.primary, isPrimaryDead: false)])
            // After half an hour, no node keeps messages for the primary any more.
            #expect(core.decide(replicas: [], now: self.start + .minutes(29)) == [.adopt(self.primary)])
            #expect(core.decide(replicas: [], now: self.start + .minutes(30)) == [.settle(self.primary)])
            #expect(core.decide(replicas: [], now: self.start + .minutes(31)).isEmpty)
        }
    }

    @Test("if a primary's client is already waiting, the replica is promoted as soon as the primary is declared lost")
    func earlyClient() {
        var core = self.core()
        core.onClient(of: self.primary, now: self.start)
        #expect(core.decide(replicas: [self.primary], now: self.start).isEmpty)
        core.onPeerLost(self.primary, isDead: false, now: self.start + .seconds(5))
        let now = self.start + .seconds(5)
        #expect(core.decide(replicas: [self.primary], now: now) == [.promote(self.primary, isPrimaryDead: false)])
    }

    @Test("a promoted replica is closed when its primary returns")
    func returns() {
        var core = self.core()
        core.onPeerLost(self.primary, isDead: false, now: self.start)
        core.onClient(of: self.primary, now: self.start)
        #expect(core.decide(replicas: [self.primary], now: self.start).count == 1)
        core.onAlive(self.primary, resumesSessions: true)
        #expect(core.decide(replicas: [], now: self.start) == [.close(self.primary)])
        #expect(core.decide(replicas: [self.primary], now: self.start + .hours(1)).isEmpty)
        // A new replica is promoted only after the previous one has closed.
        core.onPeerLost(self.primary, isDead: true, now: self.start)
        #expect(core.decide(replicas: [self.primary], now: self.start).isEmpty)
        core.onClosed(self.primary)
        #expect(core.decide(replicas: [self.primary], now: self.start) == [.promote(self.primary, isPrimaryDead: true)])
    }

    @Test(
        "the replica of a restarted primary is promoted only if the primary has lost its storage",
        arguments: [true, false]
    )
    func restart(continues: Bool) {
        var core = self.core()
        core.onPeerLost(self.primary, isDead: true, now: self.start)
        core.onAlive(NodeID(name: "a", epoch: 8), resumesSessions: continues)
        let expected: [PromotionCore.Instruction] = continues ? [] : [.promote(self.primary, isPrimaryDead: true)]
        #expect(core.decide(replicas: [self.primary], now: self.start) == expected)
    }

    @Test("a replica that a node finds at startup is promoted if its primary does not appear within five minutes")
    func found() {
        var core = PromotionCore()
        #expect(core.decide(replicas: [self.primary], now: self.start).isEmpty)
        #expect(
            core.decide(replicas: [self.primary], now: self.start + .minutes(5)) == [
                .promote(self.primary, isPrimaryDead: false)
            ]
        )
    }
}
