import LocalBroker
import NIOCore
import Testing

@testable import Cluster
@testable import DunlinClusterCore

@Suite("Decisions of the migration core")
struct MigrationCoreTests {
    private let now = NIODeadline.uptimeNanoseconds(1_000_000_000)
    private let key = ClaimKey(destination: "b", number: 1)

    private func claim(_ number: UInt64, epoch: UInt64) -> MigrationMessage {
        .claim(.init(number: number, epoch: epoch, discards: false, clientID: "s", userName: nil))
    }

    /// A node whose session is about to migrate to `b`.
    private func source(_ settings: MigrationCore.Settings = MigrationCore.Settings()) -> MigrationCore {
        var core = MigrationCore(name: "a", epoch: 0, settings: settings)
        _ = core.onLinkUp("b", now: self.now)
        _ = core.onMessage(self.claim(1, epoch: 8), from: "b", now: self.now)
        _ = core.onFenced(self.key, .held(epoch: 5, subscriptions: ByteBuffer()), now: self.now)
        return core
    }

    private func merging() -> (core: MigrationCore, number: UInt64) {
        var core = MigrationCore(name: "a", epoch: 0)
        _ = core.onLinkUp("b", now: self.now)
        let (number, _) = core.onMerge(
            clientID: "s",
            userName: nil,
            epoch: 8,
            from: "b",
            now: self.now
        )
        return (core, number)
    }

    @Test(
        "losing the source aborts a migration if the destination is stopping or the source is a promoted replica",
        arguments: [false, true]
    )
    func stopDuringTransfer(isStopping: Bool) {
        var (core, number) = self.merging()
        if !isStopping { _ = core.onPromotedReplica("b", of: NodeID(name: "c", epoch: 1), now: self.now) }
        let offer = MigrationMessage.subscriptions(
            claim: number,
            epoch: 5,
            isLast: true,
            laggingPeers: [],
            ByteBuffer()
        )
        _ = core.onMessage(offer, from: "b", now: self.now)
        _ = core.onInstalled(number, source: "b", tableSequence: 1, now: self.now)
        #expect(core.claims[number]?.incoming["b"]?.transfer != nil)
        let actions = core.onPeerAbsent("b", isStopping: isStopping, now: self.now)
        #expect(actions == [.abandon(number, source: "b"), .finish(number, sources: [], nil)])
    }

    @Test("a session merge waits for a slow peer until the merge times out, instead of starting again")
    func slowMerge() {
        var (core, number) = self.merging()
        _ = core.onTime(self.now + .seconds(5))
        #expect(core.migratingCount == 1)
        let actions = core.onTime(self.now + core.settings.holderTimeout)
        #expect(actions.last == .finish(number, sources: [], nil) && !core.claims.contains(client: "s"))
    }

    @Test(
        "if two nodes claim the same session from each other, the claim with the lower epoch is refused",
        arguments: [7, 9] as [UInt64]
    )
    func crossedMerges(epoch: UInt64) {
        var core = self.merging().core
        let claim = MigrationMessage.Claim(
            number: 1,
            epoch: epoch,
            discards: false,
            clientID: "s",
            userName: nil,
            isTransfer: true
        )
        let expected: MigrationCore.Action =
            epoch < 8 ? .send(.response(claim: 1, .refused, epoch: 8), to: "b") : .fence(self.key, claim)
        let actions = core.onMessage(.claim(claim), from: "b", now: self.now)
        #expect(actions.last == expected)
    }

    @Test(
        "a slow claim is refused if the same user has meanwhile connected to a node that may have stopped waiting",
        arguments: [
            (milliseconds: 5_000, userName: nil, isTransfer: false, isRefused: true),
            (milliseconds: 500, userName: nil, isTransfer: false, isRefused: false),
            (milliseconds: 5_000, userName: "other", isTransfer: false, isRefused: false),
            (milliseconds: 5_000, userName: nil, isTransfer: true, isRefused: false),
        ] as [(Int64, String?, Bool, Bool)]
    )
    func slowClaim(milliseconds: Int64, userName: String?, isTransfer: Bool, isRefused: Bool) {
        var core = MigrationCore(name: "a", epoch: 0)
        _ = core.onLinkUp("b", now: self.now)
        let (number, _) = core.onConnect(clientID: "s", userName: nil, discards: true, epoch: 8, now: self.now)
        let later = MigrationMessage.Claim(
            number: 1,
            epoch: 9,
            discards: true,
            clientID: "s",
            userName: userName,
            isTransfer: isTransfer
        )
        _ = core.onMessage(.claim(later), from: "b", now: self.now)
        let end = self.now + .milliseconds(milliseconds)
        let actions = core.onMessage(.response(claim: number, .none, epoch: 0), from: "b", now: end)
        #expect(
            actions.suffix(2) == [.finish(number, sources: [], isRefused ? .superseded : nil), .fence(self.key, later)]
        )
    }

    @Test("after a cancelled claim, the source tells the claimant that it still has the session")
    func reportsRemainingSessions() {
        var core = self.source()
        let actions = core.onMessage(.cancelled(claim: 1), from: "b", now: self.now)
        #expect(
            actions == [
                .takeBack(self.key), .send(.owned([HeldSession(clientID: "s", epoch: 5)]), to: "b"),
            ]
        )
        #expect(core.migratingCount == 0)
    }

    @Test("after a cancelled claim, the source also tells uninvolved nodes that it still has the session")
    func reportsRemainingSessionsToAll() {
        var core = self.source()
        _ = core.onLinkUp("c", now: self.now)
        let actions = core.onMessage(.cancelled(claim: 1), from: "b", now: self.now)
        let owned = MigrationMessage.owned([HeldSession(clientID: "s", epoch: 5)])
        #expect(actions == [.takeBack(self.key), .send(owned, to: "b"), .send(owned, to: "c")])
    }

    @Test(
        "while claiming a session, a node ignores a peer's announcement of a copy with a lower epoch",
        arguments: [7, 9] as [UInt64]
    )
    func announcedDuringClaim(epoch: UInt64) {
        var core = MigrationCore(name: "a", epoch: 0)
        _ = core.onLinkUp("b", now: self.now)
        _ = core.onConnect(clientID: "s", userName: nil, discards: false, epoch: 8, now: self.now)
        let session = HeldSession(clientID: "s", epoch: epoch)
        let expected: [MigrationCore.Action] = epoch > 8 ? [.compare(session, peer: "b")] : []
        let actions: [MigrationCore.Action] = core.onMessage(.owned([session]), from: "b", now: self.now)
        #expect(actions == expected)
    }

    @Test("if a migration's source returns after being declared dead, the destination sends it a claim cancellation")
    func cancelsAbandonedClaims() {
        var core = MigrationCore(name: "a", epoch: 0)
        _ = core.onLinkUp("b", now: self.now)
        let (number, _) = core.onConnect(clientID: "s", userName: nil, discards: false, epoch: 8, now: self.now)
        let subscriptions = MigrationMessage.subscriptions(
            claim: number,
            epoch: 5,
            isLast: true,
            laggingPeers: [],
            ByteBuffer()
        )
        _ = core.onMessage(subscriptions, from: "b", now: self.now)
        let afterLoss = core.onPeerAbsent("b", now: self.now)
        #expect(afterLoss == [.abandon(number, source: "b"), .finish(number, sources: [], nil)])
        #expect(core.onLinkUp("b", now: self.now) == [.send(.cancelled(claim: number), to: "b"), .listSessions("b")])
    }

    @Test("when a migration's destination is gone, the source keeps the session and drops that node's queued claims")
    func forgetsClaimsOfAbsentPeers() {
        var core = self.source()
        _ = core.onMessage(self.claim(2, epoch: 9), from: "b", now: self.now)
        #expect(core.onPeerAbsent("b", now: self.now) == [.takeBack(self.key)])
        #expect(core.migratingCount == 0)
    }

    @Test("the migration core keeps no state for a peer that is lost")
    func forgetsPeers() {
        var core = MigrationCore(name: "a", epoch: 0)
        _ = core.onKnown("b", epoch: 1, now: self.now)
        _ = core.onLinkUp("b", now: self.now)
        _ = core.onConnect(clientID: "s", userName: nil, discards: false, epoch: 8, now: self.now)
        _ = core.onMessage(.barrier(1), from: "b", now: self.now)
        core.onLinkDown("b", now: self.now)
        let later = self.now + core.settings.holderTimeout
        _ = core.onMessage(.owned([HeldSession(clientID: "t", epoch: 1)]), from: "b", now: later)
        _ = core.onPeerAbsent("b", hasReplicas: true, now: later)
        _ = core.onLost("b", now: later)
        _ = core.onPeerAbsent("c", now: later + core.settings.promotedReplicaTimeout)
        #expect(core.peers.isEmpty && core.violatedInvariant(now: later) == nil)
    }

    @Test("a migration's source takes a sent session back only when the destination's confirmation has timed out")
    func unconfirmedSession() {
        var core = self.source()
        _ = core.onMessage(.markerRequest(claim: 1, source: "a", tableSequence: 0), from: "b", now: self.now)
        let sentAt = self.now + core.settings.markerTimeout
        #expect(core.onTime(sentAt) == [.capture(self.key)])
        _ = core.onCaptured(self.key, ByteBuffer(string: "state"), now: sentAt)
        #expect(!core.onTime(sentAt + .seconds(18)).contains(.takeBack(self.key)))
        #expect(core.onTime(sentAt + core.settings.confirmationTimeout).contains(.takeBack(self.key)))
    }

    @Test("a migration's source that resumes after a long stall sends the session instead of timing out the migration")
    func longStall() {
        var core = self.source()
        _ = core.onMessage(.markerRequest(claim: 1, source: "a", tableSequence: 0), from: "b", now: self.now)
        let later = self.now + core.settings.sourceTimeout
        #expect(core.violatedInvariant(now: later) == nil)
        #expect(core.onTime(later) == [.capture(self.key)])
        #expect(core.nextDeadline == later + core.settings.sourceTimeout)
    }
}
