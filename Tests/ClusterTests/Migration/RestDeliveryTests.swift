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

    @Test("a backlog moves to the outbox if it is refused, its destination is lost, or a linked one does not respond")
    func failure() {
        var delivery = RestDelivery(sentAt: self.now)
        func hasFailed(at seconds: Int64, _ state: RestDelivery.Destination = .linked) -> Bool {
            delivery.hasFailed(state, now: self.now + .seconds(seconds))
        }
        #expect(!hasFailed(at: 100, .unlinked) && !hasFailed(at: 129) && hasFailed(at: 130))
        #expect(hasFailed(at: 0, .lost))
        delivery.onRefused()
        #expect(hasFailed(at: 0, .unlinked))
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
        let state = TakeoverMessage.state(claim: number, isLast: true, stragglers: [self.x], ByteBuffer())
        _ = core.onMessage(state, from: "a", now: self.now)
        _ = core.onComplete(number, oldOwner: "a", isReadable: true, now: self.now)
        #expect(core.moves.sessions(from: self.a).isEmpty)
        let rest = TakeoverMessage.rest(claim: number, straggler: self.x, isMarked: false, isLast: true, ByteBuffer())
        if arrives { _ = core.onMessage(rest, from: "a", now: self.now) }
        _ = core.onLost("a", now: self.now)
        #expect(core.moves.sessions(from: self.a).isEmpty != arrives)
    }
}
