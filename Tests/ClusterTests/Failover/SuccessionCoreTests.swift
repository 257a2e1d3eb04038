import NIOCore
import Testing

@testable import Cluster
@testable import DunlinClusterCore

@Suite("When a copy is opened")
struct SuccessionCoreTests {
    private let owner = NodeID(name: "a", epoch: 7)
    private let start = NIODeadline.uptimeNanoseconds(1_000_000_000)

    private func core() -> SuccessionCore {
        var core = SuccessionCore()
        core.onAlive(self.owner, goesOn: true)
        return core
    }

    @Test("an owner that lives is left alone, one that is proven dead is succeeded at once, and for good")
    func provenDeath() {
        var core = self.core()
        #expect(core.decide(copies: [self.owner], now: self.start).isEmpty)
        core.onGone(self.owner, isDead: true, now: self.start)
        #expect(core.decide(copies: [self.owner], now: self.start) == [.open(self.owner, isOwnerDead: true)])
        #expect(core.decide(copies: [], now: self.start + .hours(1)).isEmpty)
    }

    @Test("a copy that may be out of date is opened for a client or after a wait, not because its owner is dead")
    func doubt() {
        for comes in [true, false] {
            var core = self.core()
            core.onGone(self.owner, isDead: true, now: self.start)
            #expect(core.dead == [self.owner])
            let decide = { (core: inout SuccessionCore, copies: [NodeID], now: NIODeadline) in
                core.decide(copies: copies, doubtful: [self.owner], now: now)
            }
            #expect(decide(&core, [self.owner], self.start + .milliseconds(100)).isEmpty)
            if comes { core.onClient(of: self.owner, now: self.start + .milliseconds(100)) }
            let now = self.start + (comes ? .milliseconds(100) : .seconds(2))
            #expect(decide(&core, [self.owner], now) == [.open(self.owner, isOwnerDead: false)])
            #expect(decide(&core, [], self.start + .minutes(29)) == [.adopt(self.owner)])
            if comes {
                #expect(decide(&core, [], self.start + .minutes(30)) == [.settle(self.owner)])
            } else {
                // The others have said that they have no newer one.
                #expect(core.decide(copies: [], now: self.start + .minutes(29)) == [.settle(self.owner)])
            }
        }
    }

    @Test("without a whole copy there is nothing to open until there is one")
    func noCopy() {
        var core = self.core()
        core.onGone(self.owner, isDead: true, now: self.start)
        #expect(core.decide(copies: [], now: self.start).isEmpty)
        #expect(core.decide(copies: [self.owner], now: self.start) == [.open(self.owner, isOwnerDead: true)])
    }

    @Test("one that is only silent is succeeded when a client of it comes, else after a wait for proof")
    func silence() {
        for comes in [true, false] {
            var core = self.core()
            core.onGone(self.owner, isDead: false, now: self.start)
            #expect(core.decide(copies: [self.owner], now: self.start + .milliseconds(100)).isEmpty)
            let now = self.start + (comes ? .milliseconds(100) : .seconds(2))
            if comes { core.onClient(of: self.owner, now: now) }
            #expect(core.decide(copies: [self.owner], now: now) == [.open(self.owner, isOwnerDead: false)])
            // After half an hour nobody keeps anything for it any more.
            #expect(core.decide(copies: [], now: self.start + .minutes(29)) == [.adopt(self.owner)])
            #expect(core.decide(copies: [], now: self.start + .minutes(30)) == [.settle(self.owner)])
            #expect(core.decide(copies: [], now: self.start + .minutes(31)).isEmpty)
        }
    }

    @Test("a client may come before its node is taken for gone")
    func earlyClient() {
        var core = self.core()
        core.onClient(of: self.owner, now: self.start)
        #expect(core.decide(copies: [self.owner], now: self.start).isEmpty)
        core.onGone(self.owner, isDead: false, now: self.start + .seconds(5))
        let now = self.start + .seconds(5)
        #expect(core.decide(copies: [self.owner], now: now) == [.open(self.owner, isOwnerDead: false)])
    }

    @Test("what was opened is closed when the owner is heard again")
    func returns() {
        var core = self.core()
        core.onGone(self.owner, isDead: false, now: self.start)
        core.onClient(of: self.owner, now: self.start)
        #expect(core.decide(copies: [self.owner], now: self.start).count == 1)
        core.onAlive(self.owner, goesOn: true)
        #expect(core.decide(copies: [], now: self.start) == [.close(self.owner)])
        #expect(core.decide(copies: [self.owner], now: self.start + .hours(1)).isEmpty)
        // A new copy is opened only when the last one is closed.
        core.onGone(self.owner, isDead: true, now: self.start)
        #expect(core.decide(copies: [self.owner], now: self.start).isEmpty)
        core.onClosed(self.owner)
        #expect(core.decide(copies: [self.owner], now: self.start) == [.open(self.owner, isOwnerDead: true)])
    }

    @Test("an owner that is back in a new boot epoch goes on itself if it has its storage", arguments: [true, false])
    func restart(goesOn: Bool) {
        var core = self.core()
        core.onGone(self.owner, isDead: true, now: self.start)
        core.onAlive(NodeID(name: "a", epoch: 8), goesOn: goesOn)
        let expected: [SuccessionCore.Instruction] = goesOn ? [] : [.open(self.owner, isOwnerDead: true)]
        #expect(core.decide(copies: [self.owner], now: self.start) == expected)
    }

    @Test("a copy from before this node's start waits five minutes for its owner")
    func found() {
        var core = SuccessionCore()
        #expect(core.decide(copies: [self.owner], now: self.start).isEmpty)
        #expect(
            core.decide(copies: [self.owner], now: self.start + .minutes(5)) == [.open(self.owner, isOwnerDead: false)]
        )
    }
}
