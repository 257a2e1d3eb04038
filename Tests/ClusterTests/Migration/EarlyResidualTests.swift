import LocalBroker
import NIOCore
import Testing

@testable import Cluster
@testable import DunlinClusterCore

/// The session of client `s` moves from `a` to `b`, and `a` has sent it without the marker of node `x`.
@Suite("Residual backlogs that are sent before a session is stored")
struct EarlyResidualTests {
    private let now = NIODeadline.uptimeNanoseconds(1_000_000_000)
    private let x = NodeID(name: "x", epoch: 7)
    private let bytes = ByteBuffer(bytes: [1, 2])

    private func core(_ name: String, peer: String) -> MigrationCore {
        var core = MigrationCore(name: name, epoch: 0)
        for peer in [peer, "x"] {
            _ = core.onKnown(peer, epoch: 7, now: self.now)
            _ = core.onLinkUp(peer, now: self.now)
        }
        return core
    }

    /// Returns the core of `b` once it has the whole session and every marker except that of `x`.
    private func destination(
        meeting newPeer: String? = nil
    ) -> (core: MigrationCore, key: ClaimKey) {
        var core = self.core("b", peer: "a")
        let (number, _) = core.onConnect(clientID: "s", userName: nil, discards: false, epoch: 9, now: self.now)
        let key = ClaimKey(destination: "b", number: number)
        _ = core.onMessage(.response(claim: number, .none, epoch: 0), from: "x", now: self.now)
        let offer = MigrationMessage.subscriptions(
            claim: number,
            epoch: 3,
            isLast: true,
            laggingPeers: [],
            ByteBuffer()
        )
        _ = core.onMessage(offer, from: "a", now: self.now)
        _ = core.onInstalled(number, source: "a", tableSequence: 4, now: self.now)
        _ = core.onQuiesced(key, source: "a", now: self.now)
        _ = core.onMessage(.marker(key, source: "a"), from: "a", now: self.now)
        if let newPeer { _ = core.onKnown(newPeer, epoch: 8, now: self.now) }
        let state = MigrationMessage.state(claim: number, isLast: true, laggingPeers: [self.x], ByteBuffer())
        _ = core.onMessage(state, from: "a", now: self.now)
        _ = core.onComplete(number, source: "a", isReadable: true, now: self.now)
        return (core, key)
    }

    private func mark(_ core: inout MigrationCore, _ key: ClaimKey) -> [MigrationCore.Action] {
        core.onMessage(.marker(key, source: "a"), from: "x", now: self.now)
    }

    private func residual(_ key: ClaimKey) -> MigrationMessage {
        .residual(claim: key.number, laggingPeer: self.x, isMarked: true, isLast: true, self.bytes)
    }

    private func finish(_ key: ClaimKey) -> MigrationCore.Action { .finish(key.number, sources: ["a"], nil) }

    @Test(
        "a migration completes once a lagging peer's marker and backlog have both arrived, in either order",
        arguments: [false, true]
    )
    func waits(isResidualFirst: Bool) {
        var (core, key) = self.destination()
        var actions = isResidualFirst ? [] : self.mark(&core, key)
        actions += core.onMessage(self.residual(key), from: "a", now: self.now)
        if isResidualFirst { actions += self.mark(&core, key) }
        #expect(actions.count == 3 && actions.last == self.finish(key))
        #expect(actions.contains(.addResidual(key.number, source: "a", clientID: "s", self.bytes, isLast: true)))
        #expect(
            core.onStored(key.number, now: self.now) == [.send(.taken(claim: key.number, laggingPeers: []), to: "a")]
        )
        #expect(core.laggingCount == 0)
    }

    @Test("a migration stops waiting for a lagging peer's backlog if that peer or the source is gone, or on timeout")
    func givesUp() throws {
        var (core, key) = self.destination()
        for peer in ["a", "x"] {
            (core, key) = self.destination()
            _ = self.mark(&core, key)
            #expect(core.onPeerAbsent(peer, now: self.now).contains(self.finish(key)))
        }
        (core, key) = self.destination()
        _ = self.mark(&core, key)
        let deadline = try #require(core.nextDeadline)
        #expect(deadline == self.now + core.settings.markerTimeout)
        #expect(core.onTime(deadline) == [.rejectFrom(key.number, source: "a", ["x"]), .hold("x"), self.finish(key)])
    }

    @Test("a migration ends and leaves no state behind if a lagging peer fails between its marker and its backlog")
    func ended() {
        var (core, key) = self.destination()
        _ = self.mark(&core, key)
        _ = core.onLost("x", now: self.now)
        #expect(core.onPeerAbsent("x", now: self.now).contains(self.finish(key)))
        _ = core.onMessage(self.residual(key), from: "a", now: self.now)
        #expect(core.laggingCount == 0)
    }

    @Test("a migration does not wait for a marker from a node that joined after the migration began")
    func newPeer() {
        var (core, key) = self.destination(meeting: "y")
        _ = self.mark(&core, key)
        #expect(core.onMessage(self.residual(key), from: "a", now: self.now).last == self.finish(key))
        #expect(core.laggingCount == 0)
    }

    @Test(
        "if a lagging peer's marker arrives after the timeout, the migrated session then accepts that peer's messages"
    )
    func lateMarker() throws {
        var (core, key) = self.destination()
        _ = core.onMessage(self.residual(key), from: "a", now: self.now)
        #expect(core.onTime(try #require(core.nextDeadline)).last == self.finish(key))
        #expect(self.mark(&core, key).contains(.acceptFrom(key.number, node: "x")))
        #expect(core.laggingCount == 0)
    }

    @Test("a migration's source forwards a lagging peer's backlog once, when that peer's marker arrives")
    func sends() {
        var core = self.core("a", peer: "b")
        let key = ClaimKey(destination: "b", number: 5)
        let claim = MigrationMessage.Claim(number: 5, epoch: 9, discards: false, clientID: "s", userName: nil)
        _ = core.onMessage(.claim(claim), from: "b", now: self.now)
        _ = core.onFenced(key, .held(epoch: 3, subscriptions: ByteBuffer()), now: self.now)
        _ = core.onMessage(.markerRequest(claim: 5, source: "a", tableSequence: 0), from: "b", now: self.now)
        _ = core.onQuiesced(key, source: "a", now: self.now)
        _ = core.onMessage(.marker(key, source: "a"), from: "b", now: self.now)
        #expect(core.onTime(self.now + core.settings.markerTimeout) == [.capture(key)])
        _ = core.onCaptured(key, ByteBuffer(), now: self.now)
        #expect(self.mark(&core, key).contains(.takeEarlyResidual(key, node: self.x)))
        #expect(!self.mark(&core, key).contains(.takeEarlyResidual(key, node: self.x)))
        let taken = core.onMessage(.taken(claim: 5, laggingPeers: [self.x]), from: "b", now: self.now)
        #expect(taken == [.leave(key, keepsRoutes: false)])
        #expect(core.onEarlyResidualTaken(key, node: self.x, self.bytes) == [.send(self.residual(key), to: "b")])
    }
}
