import LocalBroker
import NIOCore
import Testing

@testable import DunlinClusterCore

@Suite("Confirmation of forwarded backlogs")
struct RestDeliveryTests {
    private let now = NIODeadline.uptimeNanoseconds(1_000_000_000)
    private let a = NodeID(name: "a", epoch: 7)
    private let x = NodeID(name: "x", epoch: 7)

    @Test("the response survives encoding", arguments: [false, true])
    func control(isStored: Bool) throws {
        let message = TakeoverMessage.restStored(claim: 5, straggler: self.x, isStored: isStored)
        let decoded = try TakeoverMessage.decode(message.encode())
        #expect(decoded == message)
    }

    @Test("an unanswered backlog is redirected, and deleted only when every peer has it")
    func redirection() {
        var delivery = RestDelivery(sentAt: self.now)
        var links = RestDelivery.Links()
        func expect(_ expected: RestDelivery.Step, at seconds: Int64, _ state: RestDelivery.Destination = .linked) {
            let step = delivery.onCheck(state, links, now: self.now + .seconds(seconds))
            #expect(step == expected, "after \(seconds) seconds")
        }
        links.isInSync = false
        expect(.wait, at: 100, .unlinked)
        expect(.wait, at: 129)
        expect(.redirect, at: 130)
        expect(.wait, at: 131)
        links.isInSync = true
        expect(.redirect, at: 132)
        links.positions = [self.a: (taken: 5, finished: 4)]
        expect(.wait, at: 1_000)
        links.positions = [:]
        links.hasBacklog = true
        expect(.wait, at: 1_001)
        links.positions = [self.x: (taken: 7, finished: 6)]
        links.hasBacklog = false
        expect(.wait, at: 1_002)
        links.positions = [self.x: (taken: 9, finished: 7)]
        expect(.delete, at: 1_003)
    }

    @Test("a copy is kept until peers have confirmed a backlog that was redirected after it")
    func laterRedirection() {
        var delivery = RestDelivery(sentAt: self.now)
        func check(taken: UInt64, finished: UInt64, hasBacklog: Bool = false) -> RestDelivery.Step {
            var links = RestDelivery.Links()
            links.positions = [self.a: (taken: taken, finished: finished)]
            links.hasBacklog = hasBacklog
            return delivery.onCheck(.lost, links, now: self.now)
        }
        let steps = [
            check(taken: 1, finished: 1), check(taken: 1, finished: 1, hasBacklog: true),
            check(taken: 3, finished: 1), check(taken: 4, finished: 3),
        ]
        #expect(steps == [.redirect, .wait, .wait, .delete])
    }

    /// Node `b` has claimed a session from `a`, while `x` is unreachable.
    private func destination(hasAllSubscriptions isLast: Bool) -> (TakeoverCore, UInt64) {
        var core = TakeoverCore(name: "b", epoch: 0)
        core.keepsRemnants = true
        for peer in ["a", "x"] { _ = core.onKnown(peer, epoch: 7, now: self.now) }
        _ = core.onLinkUp("a", now: self.now)
        let (number, _) = core.onConnect(clientID: "s", userName: nil, discards: false, epoch: 9, now: self.now)
        let part = TakeoverMessage.subscriptions(claim: number, epoch: 3, isLast: isLast, stragglers: [], ByteBuffer())
        _ = core.onMessage(part, from: "a", now: self.now)
        return (core, number)
    }

    @Test("an installation counts once, and only after all subscriptions have arrived", arguments: [false, true])
    func staleInstallation(isComplete: Bool) {
        var (core, number) = self.destination(hasAllSubscriptions: isComplete)
        let first = core.onInstalled(number, oldOwner: "a", tableSequence: 4, now: self.now)
        let second = core.onInstalled(number, oldOwner: "a", tableSequence: 5, now: self.now)
        #expect(first.isEmpty != isComplete)
        #expect(second.isEmpty)
    }

    @Test("a session is reported as moved only once its backlog has arrived", arguments: [false, true])
    func moved(arrives: Bool) {
        var (core, number) = self.destination(hasAllSubscriptions: true)
        let key = ClaimKey(newOwner: "b", number: number)
        _ = core.onInstalled(number, oldOwner: "a", tableSequence: 4, now: self.now)
        _ = core.onQuiesced(key, oldOwner: "a", now: self.now)
        _ = core.onMessage(.marker(key, oldOwner: "a"), from: "a", now: self.now)
        _ = core.onWhole(number, oldOwner: "a", isReadable: true, now: self.now)
        #expect(core.moves.sessions(from: self.a).isEmpty)
        let rest = TakeoverMessage.rest(claim: number, straggler: self.x, isMarked: false, isLast: true, ByteBuffer())
        if arrives { _ = core.onMessage(rest, from: "a", now: self.now) }
        _ = core.onLost("a", now: self.now)
        #expect(core.moves.sessions(from: self.a).isEmpty != arrives)
    }
}
