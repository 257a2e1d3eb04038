import LocalBroker
import NIOCore
import Testing

@testable import Cluster
@testable import DunlinClusterCore

/// Node `x` is a lagging peer: it is unreachable while the session of client `s` migrates.
@Suite("Lagging peers during a migration")
struct LaggingPeerTests {
    let now = NIODeadline.uptimeNanoseconds(1_000_000_000)
    let x = NodeID(name: "x", epoch: 7)
    let residual = ByteBuffer(bytes: [1, 2])

    func core(_ name: String, knowing peers: [String], takesBack: Bool = true) -> MigrationCore {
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
    func destination() -> (core: MigrationCore, number: UInt64, actions: [MigrationCore.Action]) {
        var core = self.core("b", knowing: ["a", "x"])
        let (number, actions) = self.claim(&core, of: "s")
        return (core, number, actions)
    }

    /// - Parameter others: further nodes whose responses and markers arrive in time.
    func claim(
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

    func residual(_ number: UInt64, isMarked: Bool = true) -> MigrationMessage {
        .residual(claim: number, laggingPeer: self.x, isMarked: isMarked, isLast: true, self.residual)
    }

    /// Returns the core of `a` after the session has migrated from it to `b`.
    func source(earlier: UInt64? = nil) -> (core: MigrationCore, key: ClaimKey, actions: [MigrationCore.Action]) {
        var core = self.core("a", knowing: ["b", "x"])
        let key = ClaimKey(destination: "b", number: 5)
        let actions = self.handOff(&core, key, earlier: earlier)
        return (core, key, actions)
    }

    func handOff(_ core: inout MigrationCore, _ key: ClaimKey, earlier: UInt64?) -> [MigrationCore.Action] {
        self.send(&core, key, earlier: earlier)
            + core.onMessage(.taken(claim: key.number, laggingPeers: [self.x]), from: key.destination, now: self.now)
    }

    func send(_ core: inout MigrationCore, _ key: ClaimKey, earlier: UInt64? = nil) -> [MigrationCore.Action] {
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
}
