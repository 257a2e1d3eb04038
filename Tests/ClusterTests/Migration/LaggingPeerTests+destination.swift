import LocalBroker
import NIOCore
import Testing

@testable import Cluster
@testable import DunlinClusterCore

/// The node that the session migrates to.
extension LaggingPeerTests {
    @Test(
        "a migration's destination accepts a lagging peer's backlog from a source that was briefly declared dead",
        arguments: [true, false]
    )
    func sourceIsBack(isInTime: Bool) {
        var core = self.core("b", knowing: ["a", "x"])
        let (number, _) = core.onConnect(clientID: "s", userName: nil, discards: false, epoch: 9, now: self.now)
        let subscriptions = MigrationMessage.subscriptions(
            claim: number,
            epoch: 3,
            isLast: true,
            laggingPeers: [],
            ByteBuffer()
        )
        _ = core.onMessage(subscriptions, from: "a", now: self.now)
        _ = core.onInstalled(number, source: "a", tableSequence: 4, now: self.now)
        let state = MigrationMessage.state(claim: number, isLast: true, laggingPeers: [self.x], ByteBuffer())
        _ = core.onMessage(state, from: "a", now: self.now)
        _ = core.onComplete(number, source: "a", isReadable: true, now: self.now)
        _ = core.onPeerAbsent("a", now: self.now)
        if isInTime { _ = core.onKnown("a", epoch: 7, now: self.now) }
        let actions = core.onQuiesced(ClaimKey(destination: "b", number: number), source: "a", now: self.now)
        #expect(actions.last == .finish(number, sources: ["a"], nil))
        // While the source is gone, the session must not exclude the lagging peer's messages.
        #expect(actions.contains(.rejectFrom(number, source: "a", ["x"])) == isInTime)
        let stored = core.onStored(number, now: self.now)
        #expect(stored == [.send(.taken(claim: number, laggingPeers: [self.x]), to: "a")])
        _ = core.onLinkUp("a", now: self.now)
        let residual = core.onMessage(self.residual(number), from: "a", now: self.now)
        #expect(residual.contains(.addResidual(number, source: "a", clientID: "s", self.residual, isLast: true)))
    }

    @Test(
        "a migration's destination requests a lagging peer's marker, and pauses that peer until its backlog arrives"
    )
    func claims() {
        var (core, number, actions) = self.destination()
        #expect(
            actions == [
                .rejectFrom(number, source: "a", ["x"]), .finish(number, sources: ["a"], nil),
                .send(.taken(claim: number, laggingPeers: [self.x]), to: "a"),
            ]
        )
        let key = ClaimKey(destination: "b", number: number)
        let markerRequest = MigrationMessage.markerRequest(claim: number, source: "a", tableSequence: 4)
        #expect(core.onMessage(.ready(claim: number, laggingPeer: self.x), from: "a", now: self.now).isEmpty)
        #expect(core.onLinkUp("x", now: self.now).contains(.send(markerRequest, to: "x")))
        #expect(core.onMessage(.marker(key, source: "a"), from: "x", now: self.now) == [.hold("x")])
        #expect(
            core.onMessage(self.residual(number), from: "a", now: self.now) == [
                .addResidual(number, source: "a", clientID: "s", self.residual, isLast: true),
                .acceptFrom(number, node: "x"), .release("x"), .endMigration(number, source: "a"),
            ]
        )
        #expect(core.laggingCount == 0 && core.nextDeadline == nil)
    }

    @Test(
        "a session accepts a lagging peer's messages from that peer's marker for a merge into the session",
        arguments: [("x", false), ("c", false), ("c", true)]
    )
    func merge(source: String, isMergeComplete: Bool) {
        var core = self.core("b", knowing: ["a", "c", "x"])
        let (first, _) = self.claim(&core, of: "s", others: ["c"])
        let (other, _) = self.claim(&core, of: "other", others: ["c"])
        if !isMergeComplete { _ = core.onLinkUp("x", now: self.now) }
        let (number, _) = core.onMerge(clientID: "s", userName: nil, epoch: 9, from: source, now: self.now)
        let key = ClaimKey(destination: "b", number: number)
        let empty = ByteBuffer()
        let offer = MigrationMessage.subscriptions(claim: number, epoch: 3, isLast: true, laggingPeers: [], empty)
        _ = core.onMessage(offer, from: source, now: self.now)
        _ = core.onInstalled(number, source: source, tableSequence: 5, now: self.now)
        _ = core.onQuiesced(key, source: source, now: self.now)
        var actions = ["a", "c"].flatMap { core.onMessage(.marker(key, source: source), from: $0, now: self.now) }
        if isMergeComplete {
            let state = MigrationMessage.state(claim: number, isLast: true, laggingPeers: [self.x], empty)
            actions += core.onMessage(state, from: source, now: self.now)
            actions += core.onComplete(number, source: source, isReadable: true, now: self.now)
            #expect(actions.contains(.finish(number, sources: [source], nil)))
            actions += core.onStored(number, now: self.now) + core.onLinkUp("x", now: self.now)
        }
        #expect(!actions.contains(.acceptFrom(first, node: "x")))

        actions = core.onMessage(.marker(key, source: source), from: "x", now: self.now)
        #expect(actions.first == .acceptFrom(first, node: "x"))
        #expect(!actions.contains(.acceptFrom(other, node: "x")))
        let backlog = MigrationCore.Action.addResidual(first, source: "a", clientID: "s", self.residual, isLast: true)
        #expect(core.onMessage(self.residual(first), from: "a", now: self.now).first == backlog)
    }

    @Test("a migration completes even if a lagging peer's backlog arrives before its marker")
    func residualFirst() {
        var (core, number, _) = self.destination()
        _ = core.onLinkUp("x", now: self.now)
        let add = MigrationCore.Action.addResidual(number, source: "a", clientID: "s", self.residual, isLast: true)
        #expect(core.onMessage(self.residual(number), from: "a", now: self.now) == [add])
        #expect(
            core.onMessage(.marker(ClaimKey(destination: "b", number: number), source: "a"), from: "x", now: self.now)
                == [
                    .hold("x"), .acceptFrom(number, node: "x"), .release("x"), .endMigration(number, source: "a"),
                ]
        )
    }

    @Test(
        "a migration's destination requests a lagging peer's marker again if the source has not received that marker"
    )
    func earlyMarker() {
        var core = self.core("b", knowing: ["a", "x"])
        _ = core.onLinkUp("x", now: self.now)
        let (number, early) = self.claim(&core, of: "s", others: ["x"])
        #expect(early.isEmpty, "the session first waits for the backlog")
        let actions = core.onTime(self.now + core.settings.markerTimeout) + core.onStored(number, now: self.now)
        #expect(actions.prefix(2) == [.rejectFrom(number, source: "a", ["x"]), .hold("x")])
        // The source announces that it is ready for the marker, which shows that the marker has not reached it.
        let markerRequest = MigrationMessage.markerRequest(claim: number, source: "a", tableSequence: 4)
        #expect(
            core.onMessage(.ready(claim: number, laggingPeer: self.x), from: "a", now: self.now) == [
                .send(markerRequest, to: "x")
            ]
        )
        let marker = MigrationMessage.marker(ClaimKey(destination: "b", number: number), source: "a")
        #expect(core.onMessage(marker, from: "x", now: self.now).isEmpty)
        #expect(
            core.onMessage(self.residual(number), from: "a", now: self.now).suffix(3) == [
                .acceptFrom(number, node: "x"), .release("x"), .endMigration(number, source: "a"),
            ]
        )
    }

    @Test("a migration's destination requests a marker from a restarted lagging peer once the source is ready")
    func restarted() {
        let x = NodeID(name: "x", epoch: 8)
        var core = self.core("b", knowing: ["a", "c", "x"])
        let (number, _) = self.claim(&core, of: "s", laggingPeer: x)
        _ = core.onKnown("x", epoch: 8, now: self.now)
        let marker = MigrationMessage.marker(ClaimKey(destination: "b", number: number), source: "a")
        _ = core.onMessage(marker, from: "c", now: self.now)
        let ended = core.onMessage(.response(claim: number, .none, epoch: 0), from: "c", now: self.now)
        #expect(ended.contains(.finish(number, sources: ["a"], nil)) && !ended.contains(.hold("x")))
        _ = core.onLinkUp("x", now: self.now)
        let markerRequest = MigrationMessage.markerRequest(claim: number, source: "a", tableSequence: 4)
        #expect(
            core.onMessage(.ready(claim: number, laggingPeer: x), from: "a", now: self.now) == [
                .send(markerRequest, to: "x")
            ]
        )
    }

    @Test(
        "a migrated session accepts a lagging peer's messages at once if that peer has already restarted"
    )
    func unknownToSource() {
        var core = self.core("b", knowing: ["a", "x"])
        _ = core.onKnown("x", epoch: 8, now: self.now)
        let (number, actions) = self.claim(&core, of: "s")
        #expect(actions.contains(.markerForArriving(number, source: "a", origin: "x")))
        #expect(!actions.contains(.rejectFrom(number, source: "a", ["x"])))
        #expect(actions.last == .send(.taken(claim: number, laggingPeers: [self.x]), to: "a"))
    }

    @Test("a lagging peer's marker that reached only the migration's source is requested again on a new link")
    func lostMarker() {
        var (core, number, _) = self.destination()
        _ = core.onMessage(self.residual(number), from: "a", now: self.now)
        let markerRequest = MigrationMessage.markerRequest(claim: number, source: "a", tableSequence: 4)
        #expect(core.onLinkUp("x", now: self.now).contains(.send(markerRequest, to: "x")))
    }

    @Test("a migration stops waiting for a lagging peer's marker if the source forwards the backlog without the marker")
    func noMarker() {
        var (core, number, _) = self.destination()
        #expect(
            core.onMessage(self.residual(number, isMarked: false), from: "a", now: self.now).suffix(2) == [
                .acceptFrom(number, node: "x"), .endMigration(number, source: "a"),
            ]
        )
    }

    @Test(
        "the wait for a lagging peer's backlog ends on timeout, if that peer restarts, or if the source dies"
    )
    func givesUp() throws {
        var (core, number, _) = self.destination()
        #expect(core.onKnown("x", epoch: 8, now: self.now) == [.acceptFrom(number, node: "x")])
        #expect(
            core.onMessage(self.residual(number, isMarked: false), from: "a", now: self.now).contains(
                .endMigration(number, source: "a")
            )
        )

        (core, number, _) = self.destination()
        #expect(core.nextDeadline == nil)
        _ = core.onLinkUp("x", now: self.now)
        let deadline = try #require(core.nextDeadline)
        #expect(deadline == self.now + core.settings.laggingPeerTimeout)
        core.onLinkDown("x", now: self.now)
        #expect(core.nextDeadline == nil)
        _ = core.onLinkUp("x", now: self.now)
        #expect(core.onTime(deadline) == [.acceptFrom(number, node: "x")])

        (core, number, _) = self.destination()
        _ = core.onMessage(.marker(ClaimKey(destination: "b", number: number), source: "a"), from: "x", now: self.now)
        let held = try #require(core.nextDeadline)
        #expect(held == self.now + core.settings.holdTimeout)
        #expect(core.onTime(held) == [.acceptFrom(number, node: "x"), .release("x")])

        (core, number, _) = self.destination()
        #expect(
            core.onLost("a", now: self.now) == [.acceptFrom(number, node: "x"), .endMigration(number, source: "a")]
        )
        #expect(core.laggingCount == 0)
    }

    @Test("a migration's destination requests no marker from a peer that the source lists as lagging")
    func leavesUnsettled() {
        var core = self.core("b", knowing: ["a", "x"])
        _ = core.onLinkUp("x", now: self.now)
        let (number, _) = core.onConnect(clientID: "s", userName: nil, discards: false, epoch: 9, now: self.now)
        _ = core.onMessage(.response(claim: number, .none, epoch: 0), from: "x", now: self.now)
        let subscriptions = MigrationMessage.subscriptions(
            claim: number,
            epoch: 3,
            isLast: true,
            laggingPeers: [self.x],
            ByteBuffer()
        )
        _ = core.onMessage(subscriptions, from: "a", now: self.now)
        let markerRequest = MigrationMessage.markerRequest(claim: number, source: "a", tableSequence: 4)
        let key = ClaimKey(destination: "b", number: number)
        #expect(
            core.onInstalled(number, source: "a", tableSequence: 4, now: self.now) == [
                .send(markerRequest, to: "a"), .quiesce(key, source: "a", tableSequence: 0),
            ]
        )
    }

    @Test("a lagging peer's claim for a migrated session waits until that peer's backlog has reached the session")
    func laggingPeerClaims() {
        var (core, number, _) = self.destination()
        _ = core.onLinkUp("x", now: self.now)
        let claim = MigrationMessage.Claim(number: 1, epoch: 99, discards: false, clientID: "s", userName: nil)
        #expect(core.onMessage(.claim(claim), from: "x", now: self.now) == [.observe(epoch: 99)])
        let actions = core.onMessage(self.residual(number, isMarked: false), from: "a", now: self.now)
        #expect(actions.last == .fence(ClaimKey(destination: "x", number: 1), claim))

        (core, number, _) = self.destination()
        _ = core.onLinkUp("x", now: self.now)
        _ = core.onMessage(.claim(claim), from: "x", now: self.now)
        _ = core.onPeerAbsent("x", now: self.now)
        #expect(
            core.onMessage(self.residual(number, isMarked: false), from: "a", now: self.now).last
                == .endMigration(number, source: "a")
        )
    }

    @Test("a migration's destination stops pausing a lagging peer after one timeout, or if the source is gone")
    func waitsOnce() throws {
        var (core, number, _) = self.destination()
        _ = core.onPeerAbsent("a", now: self.now)
        let marker = MigrationMessage.marker(ClaimKey(destination: "b", number: number), source: "a")
        #expect(core.onMessage(marker, from: "x", now: self.now) == [.acceptFrom(number, node: "x")])

        (core, number, _) = self.destination()
        let second = self.claim(&core, of: "t").number
        _ = core.onLinkUp("x", now: self.now)
        #expect(core.onMessage(marker, from: "x", now: self.now) == [.hold("x")])
        let deadline = try #require(core.nextDeadline)
        #expect(
            core.onTime(deadline) == [
                .acceptFrom(number, node: "x"), .release("x"), .acceptFrom(second, node: "x"),
            ]
        )
    }

    @Test(
        "a migrated session waits for the backlog of a lagging peer that was never linked, unless that peer restarts",
        arguments: [7, 8]
    )
    func neverLinked(epoch: UInt64) {
        var core = self.core("b", knowing: ["a"])
        let (number, actions) = self.claim(&core, of: "s")
        #expect(actions.contains(.rejectFrom(number, source: "a", ["x"])))
        let met = core.onKnown("x", epoch: epoch, now: self.now)
        #expect(met == (epoch == self.x.epoch ? [] : [.acceptFrom(number, node: "x")]))
    }
}
