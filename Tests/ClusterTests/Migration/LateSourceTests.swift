import LocalBroker
import NIOCore
import Testing

@testable import Cluster
@testable import DunlinClusterCore

@Suite("Sources that respond late or fail during a migration")
struct LateSourceTests {
    private let now = NIODeadline.uptimeNanoseconds(1_000_000_000)

    /// Returns the core of node `b`, which has sent a claim for a session to `a` and `c`.
    private func claiming() -> (core: MigrationCore, number: UInt64) {
        var core = MigrationCore(name: "b", epoch: 0)
        for peer in ["a", "c"] { _ = core.onLinkUp(peer, now: self.now) }
        let (number, _) = core.onConnect(clientID: "s", userName: nil, discards: false, epoch: 9, now: self.now)
        return (core, number)
    }

    private func subscriptions(of number: UInt64) -> MigrationMessage {
        .subscriptions(claim: number, epoch: 3, isLast: true, laggingPeers: [], ByteBuffer(integer: UInt32(0)))
    }

    @Test(
        "if a peer sends a session after the claim timed out, the claimant declines it and checks which copy is newer"
    )
    func late() throws {
        var (core, number) = self.claiming()
        #expect(core.onMessage(.response(claim: number, .none, epoch: 0), from: "c", now: self.now).count == 1)
        let deadline = try #require(core.nextDeadline)
        #expect(core.onTime(deadline) == [.finish(number, sources: [], nil)])
        #expect(
            core.onMessage(self.subscriptions(of: number), from: "a", now: deadline).suffix(2) == [
                .send(.cancelled(claim: number), to: "a"),
                .compare(HeldSession(clientID: "s", epoch: 3), peer: "a"),
            ]
        )
        #expect(core.late.count == 0)
    }

    @Test("a node forgets a timed-out session claim once each remaining peer has reported no session or is gone")
    func nothing() throws {
        var (core, number) = self.claiming()
        _ = core.onTime(try #require(core.nextDeadline))
        #expect(core.late.count == 1)
        _ = core.onMessage(.response(claim: number, .none, epoch: 0), from: "a", now: self.now)
        _ = core.onPeerAbsent("c", now: self.now)
        #expect(core.late.count == 0)
    }

    @Test("a migration continues if the source dies after the destination has installed the session's subscriptions")
    func sourceDies() {
        var (core, number) = self.claiming()
        _ = core.onMessage(.response(claim: number, .none, epoch: 0), from: "c", now: self.now)
        _ = core.onMessage(self.subscriptions(of: number), from: "a", now: self.now)
        _ = core.onInstalled(number, source: "a", tableSequence: 1, now: self.now)
        let key = ClaimKey(destination: "b", number: number)
        _ = core.onQuiesced(key, source: "a", now: self.now)
        #expect(core.onPeerAbsent("a", now: self.now).allSatisfy { $0 != .abandon(number, source: "a") })
        let last = core.onMessage(.marker(key, source: "a"), from: "c", now: self.now).last
        #expect(last == .finish(number, sources: ["a"], nil))
    }

    @Test(
        "a migration is abandoned if the source dies before the destination has installed the session's subscriptions"
    )
    func sourceDiesEarly() {
        var (core, number) = self.claiming()
        _ = core.onMessage(.response(claim: number, .none, epoch: 0), from: "c", now: self.now)
        _ = core.onMessage(self.subscriptions(of: number), from: "a", now: self.now)
        let actions = core.onPeerAbsent("a", now: self.now)
        #expect(actions == [.abandon(number, source: "a"), .finish(number, sources: [], nil)])
    }

    @Test("a migration is interrupted if its source has declared the destination dead and taken the session back")
    func oneSided() throws {
        var source = MigrationCore(name: "a", epoch: 0)
        _ = source.onLinkUp("b", now: self.now)
        let claim = MigrationMessage.Claim(number: 1, epoch: 9, discards: false, clientID: "s", userName: nil)
        _ = source.onMessage(.claim(claim), from: "b", now: self.now)
        let key = ClaimKey(destination: "b", number: 1)
        _ = source.onFenced(key, .held(epoch: 3, subscriptions: ByteBuffer()), now: self.now)
        #expect(source.onPeerAbsent("b", now: self.now).contains(.takeBack(key)))
        let notified = source.onLinkUp("b", now: self.now)
        #expect(notified.first == .send(.response(claim: 1, .none, epoch: 1), to: "b"))

        var (core, number) = self.claiming()
        _ = core.onMessage(.response(claim: number, .none, epoch: 0), from: "c", now: self.now)
        _ = core.onMessage(self.subscriptions(of: number), from: "a", now: self.now)
        _ = core.onInstalled(number, source: "a", tableSequence: 1, now: self.now)
        let actions = core.onMessage(.response(claim: number, .none, epoch: 0), from: "a", now: self.now)
        #expect(actions.suffix(2) == [.abandon(number, source: "a"), .finish(number, sources: [], .interrupted)])
    }

    @Test("a claim is interrupted if the source cancels the migration before any part of the session has arrived")
    func oneSidedEarly() {
        var (core, number) = self.claiming()
        _ = core.onMessage(.response(claim: number, .none, epoch: 0), from: "c", now: self.now)
        let actions = core.onMessage(.response(claim: number, .none, epoch: 1), from: "a", now: self.now)
        #expect(actions.last == .finish(number, sources: [], .interrupted))
    }

    @Test("a client waits for the promoted replica if the source dies early in the migration")
    func promotedReplica() {
        var (core, number) = self.claiming()
        _ = core.onKnown("a", epoch: 7, now: self.now)
        _ = core.onMessage(.response(claim: number, .none, epoch: 0), from: "c", now: self.now)
        _ = core.onMessage(self.subscriptions(of: number), from: "a", now: self.now)
        #expect(core.onPeerAbsent("a", hasReplicas: true, now: self.now) == [.abandon(number, source: "a")])
        _ = core.onPromotedReplica("a~7", of: NodeID(name: "a", epoch: 7), now: self.now)
        #expect(
            core.onLinkUp("a~7", now: self.now).contains {
                if case .send(.claim, to: "a~7") = $0 { true } else { false }
            }
        )
    }

    @Test(
        "if a peer dies during a claim, the client waits for its replica only if that peer last had the session",
        arguments: [true, false]
    )
    func replica(existed: Bool) {
        var core = MigrationCore(name: "b", epoch: 0)
        for peer in ["a", "c"] {
            _ = core.onKnown(peer, epoch: 7, now: self.now)
            _ = core.onLinkUp(peer, now: self.now)
        }
        let held = HeldSession(clientID: "s", epoch: 3)
        _ = core.onMessage(.owned([held]), from: existed ? "a" : "c", now: self.now)
        let (number, _) = core.onConnect(clientID: "s", userName: nil, discards: false, epoch: 9, now: self.now)
        _ = core.onMessage(.response(claim: number, .none, epoch: 0), from: "c", now: self.now)
        let isOver = core.onPeerAbsent("a", hasReplicas: true, now: self.now).contains(
            .finish(number, sources: [], nil)
        )
        #expect(isOver == !existed)
        // Neither the node nor a promoted replica of it appears.
        let later = core.onTime(self.now + core.settings.promotedReplicaTimeout)
        #expect(later.contains(.finish(number, sources: [], nil)) == existed)
    }

    @Test("a claimant accepts a session from a peer that was wrongly declared dead, even before their link is back up")
    func respondsLate() {
        var core = MigrationCore(name: "b", epoch: 0)
        _ = core.onKnown("a", epoch: 7, now: self.now)
        _ = core.onLinkUp("a", now: self.now)
        _ = core.onMessage(.owned([HeldSession(clientID: "s", epoch: 3)]), from: "a", now: self.now)
        let (number, _) = core.onConnect(clientID: "s", userName: nil, discards: false, epoch: 9, now: self.now)
        _ = core.onPeerAbsent("a", hasReplicas: true, now: self.now)
        _ = core.onKnown("a", epoch: 7, now: self.now)
        let actions = core.onMessage(self.subscriptions(of: number), from: "a", now: self.now)
        #expect(actions.last == .install(number, source: "a", ByteBuffer(integer: UInt32(0))))
        // The claim is not sent again.
        #expect(!core.onLinkUp("a", now: self.now).contains { if case .send(.claim, _) = $0 { true } else { false } })
    }

    @Test("a claim that waits for the source's replica is interrupted if the source returns and reports no session")
    func twoSided() {
        var (core, number) = self.claiming()
        _ = core.onKnown("a", epoch: 7, now: self.now)
        _ = core.onMessage(.response(claim: number, .none, epoch: 0), from: "c", now: self.now)
        _ = core.onMessage(self.subscriptions(of: number), from: "a", now: self.now)
        _ = core.onPeerAbsent("a", hasReplicas: true, now: self.now)
        _ = core.onKnown("a", epoch: 7, now: self.now)
        let actions = core.onMessage(.response(claim: number, .none, epoch: 3), from: "a", now: self.now)
        #expect(actions.last == .finish(number, sources: [], .interrupted))
    }

    @Test("a migration's source starts the migration again if it receives the same claim twice")
    func repeatsRequest() {
        var core = MigrationCore(name: "a", epoch: 0)
        _ = core.onLinkUp("b", now: self.now)
        let key = ClaimKey(destination: "b", number: 1)
        let claim = MigrationMessage.Claim(number: 1, epoch: 9, discards: false, clientID: "s", userName: nil)
        for _ in 0..<2 {
            // The second claim cancels the first attempt.
            let actions = core.onMessage(.claim(claim), from: "b", now: self.now)
            #expect(actions.last == .fence(key, claim))
            let held = MigrationCore.Fenced.held(epoch: 3, subscriptions: ByteBuffer())
            #expect(core.onFenced(key, held, now: self.now).count == 1)
        }
        #expect(core.outgoing.count == 1)
    }

    @Test(
        "when a claimant that was declared dead returns, the source cancels the claim unless the claimant has resent it"
    )
    func repeatsRequestEarly() {
        var core = MigrationCore(name: "a", epoch: 0)
        _ = core.onKnown("b", epoch: 7, now: self.now)
        _ = core.onLinkUp("b", now: self.now)
        let key = ClaimKey(destination: "b", number: 1)
        let claim = MigrationMessage.Claim(number: 1, epoch: 9, discards: false, clientID: "s", userName: nil)
        let held = MigrationCore.Fenced.held(epoch: 3, subscriptions: ByteBuffer())
        let response = MigrationCore.Action.send(.response(claim: 1, .none, epoch: 1), to: "b")
        for isRequested in [false, true] {
            _ = core.onMessage(.claim(claim), from: "b", now: self.now)
            _ = core.onFenced(key, held, now: self.now)
            _ = core.onPeerAbsent("b", now: self.now)
            _ = core.onKnown("b", epoch: 7, now: self.now)
            if isRequested { _ = core.onMessage(.claim(claim), from: "b", now: self.now) }
            #expect(core.onLinkUp("b", now: self.now).contains(response) != isRequested)
        }
    }

    @Test("a queued claim from a node that was declared dead gets a response when that node returns")
    func noResponse() {
        var core = MigrationCore(name: "a", epoch: 0)
        for peer in ["b", "c"] { _ = core.onLinkUp(peer, now: self.now) }
        for (number, peer) in [(1, "c"), (2, "b")] as [(UInt64, String)] {
            let claim = MigrationMessage.Claim(
                number: number,
                epoch: number,
                discards: false,
                clientID: "s",
                userName: nil
            )
            _ = core.onMessage(.claim(claim), from: peer, now: self.now)
        }
        _ = core.onPeerAbsent("b", now: self.now)
        #expect(core.onLinkUp("b", now: self.now).first == .send(.response(claim: 2, .none, epoch: 1), to: "b"))
    }

    @Test("if a source restarts a migration, the destination discards the subscriptions from the first attempt")
    func duplicated() {
        var (core, number) = self.claiming()
        let first = core.onMessage(self.subscriptions(of: number), from: "a", now: self.now)
        let again = core.onMessage(self.subscriptions(of: number), from: "a", now: self.now)
        #expect(again == [first[0], .abandon(number, source: "a"), first[1]])
    }

    @Test("a peer's retried claim is refused if the client has connected to this node since the claim was made")
    func retry() {
        var core = MigrationCore(name: "b", epoch: 0)
        _ = core.onLinkUp("a", now: self.now)
        let key = ClaimKey(destination: "a", number: 1)
        let claim = MigrationMessage.Claim(number: 1, epoch: 8, discards: false, clientID: "s", userName: nil)
        _ = core.onMessage(.claim(claim), from: "a", now: self.now)
        // The client is connecting to this node, which sends its own claim a moment later.
        #expect(core.onFenced(key, .claiming, now: self.now) == [.retry(claim, from: "a")])
        let (number, _) = core.onConnect(clientID: "s", userName: nil, discards: false, epoch: 9, now: self.now)
        _ = core.onMessage(.response(claim: number, .none, epoch: 0), from: "a", now: self.now)
        #expect(
            core.onRetry(claim, from: "a", now: self.now) == [.send(.response(claim: 1, .refused, epoch: 9), to: "a")]
        )
        // A claim for a later connection elsewhere does disconnect the client.
        let later = MigrationMessage.Claim(number: 2, epoch: 10, discards: false, clientID: "s", userName: nil)
        #expect(
            core.onRetry(later, from: "a", now: self.now) == [.fence(ClaimKey(destination: "a", number: 2), later)]
        )
    }
}
