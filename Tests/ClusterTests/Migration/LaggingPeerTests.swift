import LocalBroker
import NIOCore
import Testing

@testable import Cluster
@testable import DunlinClusterCore

/// Node `x` is a lagging peer: it is unreachable while the session of client `s` migrates.
@Suite("Lagging peers during a migration")
struct LaggingPeerTests {
    private let now = NIODeadline.uptimeNanoseconds(1_000_000_000)
    private let x = NodeID(name: "x", epoch: 7)
    private let residual = ByteBuffer(bytes: [1, 2])

    private func core(_ name: String, knowing peers: [String], takesBack: Bool = true) -> MigrationCore {
        var settings = MigrationCore.Settings()
        settings.takesBack = takesBack
        var core = MigrationCore(name: name, epoch: 0, settings: settings)
        for peer in peers {
            _ = core.onKnown(peer, epoch: 7, now: self.now)
            if peer != "x" { _ = core.onLinkUp(peer, now: self.now) }
        }
        return core
    }

    /// Returns the core of `b` after the session has migrated to it from `a`.
    private func destination() -> (core: MigrationCore, number: UInt64, actions: [MigrationCore.Action]) {
        var core = self.core("b", knowing: ["a", "x"])
        let (number, actions) = self.claim(&core, of: "s")
        return (core, number, actions)
    }

    /// - Parameter others: further nodes whose responses and markers arrive in time.
    private func claim(
        _ core: inout MigrationCore,
        of clientID: String,
        others: [String] = [],
        laggingPeer: NodeID? = nil
    ) -> (number: UInt64, actions: [MigrationCore.Action]) {
        let (number, _) = core.onConnect(clientID: clientID, userName: nil, discards: false, epoch: 9, now: self.now)
        for peer in others { _ = core.onMessage(.response(claim: number, .none, epoch: 0), from: peer, now: self.now) }
        let subscriptions = MigrationMessage.subscriptions(
            claim: number,
            epoch: 3,
            isLast: true,
            laggingPeers: [],
            ByteBuffer()
        )
        _ = core.onMessage(subscriptions, from: "a", now: self.now)
        _ = core.onInstalled(number, source: "a", tableSequence: 4, now: self.now)
        let key = ClaimKey(destination: "b", number: number)
        _ = core.onQuiesced(key, source: "a", now: self.now)
        for peer in ["a"] + others { _ = core.onMessage(.marker(key, source: "a"), from: peer, now: self.now) }
        let laggingPeers = [laggingPeer ?? self.x]
        let state = MigrationMessage.state(claim: number, isLast: true, laggingPeers: laggingPeers, ByteBuffer())
        _ = core.onMessage(state, from: "a", now: self.now)
        let actions = core.onComplete(number, source: "a", isReadable: true, now: self.now)
        return (number, actions + core.onStored(number, now: self.now))
    }

    private func residual(_ number: UInt64, isMarked: Bool = true) -> MigrationMessage {
        .residual(claim: number, laggingPeer: self.x, isMarked: isMarked, isLast: true, self.residual)
    }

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

    /// Returns the core of `a` after the session has migrated from it to `b`.
    private func source(earlier: UInt64? = nil) -> (core: MigrationCore, key: ClaimKey, actions: [MigrationCore.Action])
    {
        var core = self.core("a", knowing: ["b", "x"])
        let key = ClaimKey(destination: "b", number: 5)
        let actions = self.handOff(&core, key, earlier: earlier)
        return (core, key, actions)
    }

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

    private func handOff(_ core: inout MigrationCore, _ key: ClaimKey, earlier: UInt64?) -> [MigrationCore.Action] {
        self.send(&core, key, earlier: earlier)
            + core.onMessage(.taken(claim: key.number, laggingPeers: [self.x]), from: key.destination, now: self.now)
    }

    private func send(_ core: inout MigrationCore, _ key: ClaimKey, earlier: UInt64? = nil) -> [MigrationCore.Action] {
        let claim = MigrationMessage.Claim(
            number: key.number,
            epoch: 9,
            discards: false,
            clientID: "s",
            userName: nil
        )
        _ = core.onMessage(.claim(claim), from: key.destination, now: self.now)
        let actions = core.onFenced(
            key,
            .held(epoch: 3, subscriptions: ByteBuffer(), earlier: earlier),
            now: self.now
        )
        let markerRequest = MigrationMessage.markerRequest(claim: key.number, source: core.name, tableSequence: 0)
        _ = core.onMessage(markerRequest, from: key.destination, now: self.now)
        _ = core.onQuiesced(key, source: core.name, now: self.now)
        for peer in core.peers.linked.sorted() {
            _ = core.onMessage(.marker(key, source: core.name), from: peer, now: self.now)
        }
        return actions + core.onCaptured(key, ByteBuffer(), now: self.now)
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
