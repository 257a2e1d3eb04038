import LocalBroker
import NIOCore
import Testing

@testable import Cluster
@testable import DunlinClusterCore

/// The node that the session leaves.
extension LaggingPeerTests {
    @Test("when a migration completes, the source tells a third node that claims the session where the session now is")
    func reportsLocation() {
        var core = self.core("a", knowing: ["b", "c"])
        let key = ClaimKey(destination: "b", number: 5)
        _ = self.send(&core, key)
        let claim = MigrationMessage.Claim(number: 8, epoch: 90, discards: false, clientID: "s", userName: nil)
        #expect(core.onMessage(.claim(claim), from: "c", now: self.now) == [.observe(epoch: 90)])
        let actions = core.onMessage(.taken(claim: key.number, laggingPeers: []), from: "b", now: self.now)
        let holder = NodeID(name: "b", epoch: 7)
        #expect(
            actions == [
                .send(.replica(claim: 8, primary: holder), to: "c"), .leave(key, keepsRoutes: false),
                .fence(ClaimKey(destination: "c", number: 8), claim),
            ]
        )
    }

    @Test("a migration's source keeps the routes until a lagging peer's marker arrives, then forwards its backlog")
    func handsOff() {
        var (core, key, actions) = self.source()
        #expect(actions.contains(.send(.state(claim: 5, isLast: true, laggingPeers: [self.x], ByteBuffer()), to: "b")))
        #expect(actions.last == .leave(key, keepsRoutes: true))
        #expect(core.migratingCount == 0 && core.laggingCount == 1)
        #expect(core.onLinkUp("x", now: self.now).contains(.send(.ready(claim: 5, laggingPeer: self.x), to: "b")))
        #expect(
            core.onMessage(.marker(key, source: "a"), from: "x", now: self.now) == [
                .markerForDeparting(key, origin: "x"), .takeResidual(key, node: self.x),
            ]
        )
        #expect(
            core.onResidualTaken(key, node: self.x, self.residual) == [.send(self.residual(5), to: "b"), .forget(key)]
        )
        #expect(core.laggingCount == 0)
    }

    @Test(
        "if a migration's destination returns without a restart, the source waits for it to confirm the session",
        arguments: [true, false]
    )
    func destinationIsBack(isSameProcess: Bool) {
        var core = self.core("a", knowing: ["b", "x"])
        let key = ClaimKey(destination: "b", number: 5)
        _ = self.send(&core, key)
        _ = core.onPeerAbsent("b", hasReplicas: true, now: self.now)
        _ = core.onKnown("b", epoch: isSameProcess ? 7 : 8, now: self.now)
        _ = core.onLinkUp("b", now: self.now)
        let owned = core.onMessage(.owned([HeldSession(clientID: "s", epoch: 9)]), from: "b", now: self.now)
        #expect(owned.contains(.leave(key, keepsRoutes: true)) == !isSameProcess)
        #expect(core.residualRoutes.orphans.isEmpty == isSameProcess)
        let taken = core.onMessage(.taken(claim: 5, laggingPeers: [self.x]), from: "b", now: self.now)
        #expect(taken.contains(.leave(key, keepsRoutes: true)) == isSameProcess)
    }

    @Test(
        "a migration's source takes a session back from a returning destination only if that node has restarted",
        arguments: [true, false]
    )
    func waitsForReplicaNode(isSameProcess: Bool) throws {
        var core = self.core("a", knowing: ["b"], takesBack: false)
        let key = ClaimKey(destination: "b", number: 5)
        _ = self.send(&core, key)
        // The second iteration sees the same boot epoch as the first. Even so, a restarted destination must not be
        // mistaken for the process that made the claim.
        for _ in 0..<2 {
            _ = core.onPeerAbsent("b", hasReplicas: true, now: self.now)
            _ = core.onKnown("b", epoch: isSameProcess ? 7 : 8, now: self.now)
            _ = core.onLinkUp("b", now: self.now)
        }
        #expect(core.onTime(try #require(core.nextDeadline)).contains(.takeBack(key)) == !isSameProcess)
    }

    @Test("a migration's source forwards a lagging peer's backlog if the marker arrives while the session is encoded")
    func markerWhileCapturing() {
        var core = self.core("a", knowing: ["b", "x"])
        _ = core.onLinkUp("x", now: self.now)
        let key = ClaimKey(destination: "b", number: 5)
        let claim = MigrationMessage.Claim(number: 5, epoch: 9, discards: false, clientID: "s", userName: nil)
        _ = core.onMessage(.claim(claim), from: "b", now: self.now)
        _ = core.onFenced(key, .held(epoch: 3, subscriptions: ByteBuffer(), earlier: nil), now: self.now)
        _ = core.onMessage(.markerRequest(claim: 5, source: "a", tableSequence: 0), from: "b", now: self.now)
        _ = core.onQuiesced(key, source: "a", now: self.now)
        let marker = MigrationMessage.marker(key, source: "a")
        _ = core.onMessage(marker, from: "b", now: self.now)
        // x is briefly declared dead.
        #expect(core.onPeerAbsent("x", now: self.now).contains(.capture(key)))
        _ = core.onKnown("x", epoch: 7, now: self.now)
        _ = core.onLinkUp("x", now: self.now)
        _ = core.onMessage(marker, from: "x", now: self.now)
        let state = MigrationMessage.state(claim: 5, isLast: true, laggingPeers: [self.x], ByteBuffer())
        let captured = core.onCaptured(key, ByteBuffer(), now: self.now)
        #expect(captured == [.send(state, to: "b"), .takeEarlyResidual(key, node: self.x)])
        let taken = MigrationMessage.taken(claim: 5, laggingPeers: [self.x])
        #expect(core.onMessage(taken, from: "b", now: self.now) == [.leave(key, keepsRoutes: false)])
    }

    @Test("a migration's source sends an empty backlog if the lagging peer is dead or the session's routes are gone")
    func handsOffNothing() {
        var (core, key, _) = self.source()
        #expect(core.onLost("x", now: self.now) == [.takeResidual(key, node: self.x)])
        #expect(
            core.onResidualTaken(key, node: self.x, ByteBuffer()) == [
                .send(.residual(claim: 5, laggingPeer: self.x, isMarked: false, isLast: true, ByteBuffer()), to: "b"),
                .forget(key),
            ]
        )
        let taken = MigrationMessage.taken(claim: 6, laggingPeers: [self.x])
        #expect(
            core.onMessage(taken, from: "b", now: self.now) == [
                .send(.residual(claim: 6, laggingPeer: self.x, isMarked: false, isLast: true, ByteBuffer()), to: "b")
            ]
        )
    }

    @Test("if a migration's destination dies, the source requests the lagging peer's marker and redirects the backlog")
    func destinationLost() throws {
        var (core, key, _) = self.source()
        #expect(core.onLost("b", now: self.now) == [])
        #expect(!core.onLinkUp("x", now: self.now).contains(.send(.ready(claim: 5, laggingPeer: self.x), to: "b")))
        let number = try #require(core.residualRoutes.orphans.keys.first)
        let interval = ResidualRouteTable.orphanInterval
        #expect(core.onTime(self.now + interval) == [])
        #expect(
            core.onTime(self.now + interval * 2) == [
                .send(.markerRequest(claim: number, source: "a", tableSequence: 0), to: "x")
            ]
        )
        #expect(
            core.onMessage(.marker(ClaimKey(destination: "a", number: number), source: "a"), from: "x", now: self.now)
                == [
                    .markerForDeparting(key, origin: "x"), .redirectResidual(key, node: self.x),
                ]
        )
        #expect(core.onResidualRedirected(key, node: self.x) == [.forget(key)])
        #expect(core.onTime(self.now + interval * 3) == [])
        #expect(core.laggingCount == 0 && core.nextDeadline == nil)
    }

    @Test(
        "if a migration's destination was wrongly declared dead, the source tells it that no backlog will follow",
        arguments: [false, true]
    )
    func destinationDeclaredDead(isProven: Bool) {
        var core = self.core("a", knowing: ["b", "x"])
        let key = ClaimKey(destination: "b", number: 5)
        let claim = MigrationMessage.Claim(number: 5, epoch: 9, discards: false, clientID: "s", userName: nil)
        _ = core.onPeerAbsent("x", now: self.now)
        _ = core.onMessage(.claim(claim), from: "b", now: self.now)
        _ = core.onFenced(key, .held(epoch: 3, subscriptions: ByteBuffer()), now: self.now)
        core.outgoing[key]?.beginCapture(laggingPeers: [self.x])
        _ = core.onCaptured(key, ByteBuffer(), now: self.now)
        _ = core.onPeerAbsent("b", hasReplicas: true, now: self.now)
        if isProven { _ = core.onLost("b", now: self.now) }
        let actions = core.onListedByDestination([HeldSession(clientID: "s", epoch: 9)], by: "b", now: self.now)
        let end = MigrationMessage.residual(claim: 5, laggingPeer: self.x, isMarked: false, isLast: true, ByteBuffer())
        #expect(core.residualRoutes[key]?.isOrphaned == true)
        #expect(actions.contains(.send(end, to: "b")) == !isProven)
    }

    @Test(
        "if a session migrates twice while a peer lags, the second marker is requested only after the first has arrived"
    )
    func migratesAgain() {
        var (core, number, _) = self.destination()
        _ = core.onKnown("c", epoch: 7, now: self.now)
        _ = core.onLinkUp("c", now: self.now)
        let key = ClaimKey(destination: "c", number: 8)
        let actions = self.handOff(&core, key, earlier: number)
        let offer = MigrationMessage.subscriptions(
            claim: 8,
            epoch: 3,
            isLast: true,
            laggingPeers: [self.x],
            ByteBuffer()
        )
        #expect(actions.first == .send(offer, to: "c"))
        // The marker for the second migration must not come before the one for the first.
        let ready = MigrationCore.Action.send(.ready(claim: 8, laggingPeer: self.x), to: "c")
        #expect(!core.onLinkUp("x", now: self.now).contains(ready))
        _ = core.onMessage(self.residual(number), from: "a", now: self.now)
        let marker = MigrationMessage.marker(ClaimKey(destination: "b", number: number), source: "a")
        #expect(core.onMessage(marker, from: "x", now: self.now).contains(ready))
    }

    @Test("a migration's source keeps routes for lagging peers for at most 16 migrations of one client")
    func leavesBounded() {
        var core = self.core("a", knowing: ["b", "x"])
        var retained = 0
        for number in 1...20 as ClosedRange<UInt64> {
            let key = ClaimKey(destination: "b", number: number)
            let actions = self.handOff(&core, key, earlier: nil)
            if actions.contains(.leave(key, keepsRoutes: true)) {
                retained += 1
            } else {
                #expect(actions.contains(.leave(key, keepsRoutes: false)))
                let nothing = MigrationMessage.residual(
                    claim: number,
                    laggingPeer: self.x,
                    isMarked: false,
                    isLast: true,
                    ByteBuffer()
                )
                #expect(actions.contains(.send(nothing, to: "b")))
            }
        }
        #expect(retained == 16 && core.laggingCount == 16)
        _ = core.onLost("b", now: self.now)
        for case .redirectResidual(let key, let node) in core.onLost("x", now: self.now) {
            _ = core.onResidualRedirected(key, node: node)
        }
        #expect(core.laggingCount == 0)
        #expect(
            self.handOff(&core, ClaimKey(destination: "b", number: 21), earlier: nil).contains {
                $0 == .leave(ClaimKey(destination: "b", number: 21), keepsRoutes: true)
            }
        )
    }

    @Test("a migration's source still honors the marker of a peer that was declared dead and has returned")
    func markersAgain() {
        var core = self.core("a", knowing: ["b", "x"])
        let key = ClaimKey(destination: "b", number: 5)
        let claim = MigrationMessage.Claim(number: 5, epoch: 9, discards: false, clientID: "s", userName: nil)
        _ = core.onMessage(.claim(claim), from: "b", now: self.now)
        _ = core.onFenced(key, .held(epoch: 3, subscriptions: ByteBuffer()), now: self.now)
        _ = core.onMessage(.marker(key, source: "a"), from: "x", now: self.now)
        _ = core.onPeerAbsent("x", now: self.now)
        #expect(core.onKnown("x", epoch: 7, now: self.now) == [.markerForDeparting(key, origin: "x")])
    }
}
