import NIOCore
import Testing

@testable import Cluster
@testable import DunlinClusterCore

@Suite("A promoted replica that waits for its wills to arrive")
struct WillBarrierCoreTests {
    private var now = NIODeadline.uptimeNanoseconds(1_000_000_000)
    private var core = WillBarrierCore()

    @discardableResult
    private mutating func advance(
        wills: UInt64 = 2,
        peers: Set<String> = ["a", "b"],
        areDelivered: Bool = true
    ) -> WillBarrierCore.Request? {
        self.core.advance(wills: wills, peers: peers, areDelivered: areDelivered, now: self.now)
    }

    private mutating func respond(_ number: UInt64, from peers: String..., wasLaggingPeer: Bool = false) {
        for peer in peers { #expect(self.core.onResponse(number, wasLagging: wasLaggingPeer, from: peer) == true) }
    }

    @Test("a promoted replica sends its will barrier once the peers have its wills, and waits until all have responded")
    mutating func sendsRequests() {
        #expect(self.advance(areDelivered: false) == nil)
        #expect(self.advance() == .init(number: 1, peers: ["a", "b"]))
        self.respond(1, from: "a")
        #expect(self.advance() == nil && self.core.passed == 0)
        self.respond(1, from: "b")
        #expect(self.advance() == nil && self.core.passed == 2)
    }

    @Test("a will barrier is repeated if a peer responds that wills were forwarded to one of its migrated sessions")
    mutating func laggingPeer() {
        self.advance()
        self.respond(1, from: "a", wasLaggingPeer: true)
        self.respond(1, from: "b")
        #expect(self.advance() == .init(number: 2, peers: ["a", "b"]) && self.core.passed == 0)
        #expect(self.core.onResponse(1, wasLagging: false, from: "a") == false)
        self.respond(2, from: "a", "b")
        #expect(self.advance() == nil && self.core.passed == 2)
    }

    @Test("wills that are published during a round of the will barrier cause another round")
    mutating func laterWills() {
        self.advance()
        self.respond(1, from: "a", "b")
        #expect(self.advance(wills: 3) == nil && self.core.passed == 2)
        #expect(self.advance(wills: 3)?.number == 2)
    }

    @Test("a will barrier passes without the response of a peer that has lost its link")
    mutating func lostPeer() {
        self.advance()
        self.respond(1, from: "a")
        #expect(self.advance(peers: ["a"]) == nil && self.core.passed == 2)
    }

    @Test("a will barrier passes after a timeout if a peer does not respond", arguments: [false, true])
    mutating func hangs(areDelivered: Bool) {
        self.advance(areDelivered: areDelivered)
        self.now = self.now + WillBarrierCore.roundTimeMax - .milliseconds(1)
        #expect(self.advance(areDelivered: areDelivered) == nil && self.core.passed == 0)
        self.now = self.now + .milliseconds(1)
        #expect(self.advance(areDelivered: areDelivered) == nil && self.core.passed == 2)
    }

    @Test("a will barrier does not delay the next migration of a session that has already left the promoted replica")
    func migratesAgain() {
        var core = WillBarrierCore()
        let claim = MigrationMessage.Claim(number: 1, epoch: 1, discards: false, clientID: "s", userName: nil)
        let held = MigrationCore.Fenced.held(epoch: 1, subscriptions: ByteBuffer())
        core.onResponded(claim, .notAuthorized)
        #expect(core.delays(claim, .none))
        core.onResponded(claim, held)
        #expect(!core.delays(claim, .none))
        // The migration failed, so the promoted replica has the session again.
        #expect(core.delays(claim, held))
    }
}
