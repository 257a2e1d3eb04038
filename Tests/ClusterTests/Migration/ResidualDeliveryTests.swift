import LocalBroker
import NIOCore
import Testing

@testable import DunlinClusterCore

@Suite("Confirmation of forwarded backlogs")
struct ResidualDeliveryTests {
    private let now = NIODeadline.uptimeNanoseconds(1_000_000_000)
    private let a = NodeID(name: "a", epoch: 7)
    private let x = NodeID(name: "x", epoch: 7)

    @Test("the confirmation of a forwarded backlog survives encoding and decoding", arguments: [false, true])
    func control(isStored: Bool) throws {
        let message = MigrationMessage.residualStored(claim: 5, laggingPeer: self.x, isStored: isStored)
        let decoded = try MigrationMessage.decode(message.encode())
        #expect(decoded == message)
    }

    @Test("forwarding a backlog counts as failed if the destination refuses it, is lost, or does not respond in time")
    func failure() {
        var delivery = ResidualDelivery(sentAt: self.now)
        func hasFailed(at seconds: Int64, _ state: ResidualDelivery.Destination = .linked) -> Bool {
            delivery.hasFailed(state, now: self.now + .seconds(seconds))
        }
        #expect(!hasFailed(at: 100, .unlinked) && !hasFailed(at: 129) && hasFailed(at: 130))
        #expect(hasFailed(at: 0, .lost))
        delivery.onRefused()
        #expect(hasFailed(at: 0, .unlinked))
    }

    /// Returns the core of node `b`, which has claimed a session from `a` while `x` is unreachable.
    private func destination(hasAllSubscriptions isLast: Bool) -> (MigrationCore, UInt64) {
        var core = MigrationCore(name: "b", epoch: 0)
        core.keepsResidualQueues = true
        for peer in ["a", "x"] { _ = core.onKnown(peer, epoch: 7, now: self.now) }
        _ = core.onLinkUp("a", now: self.now)
        let (number, _) = core.onConnect(clientID: "s", userName: nil, discards: false, epoch: 9, now: self.now)
        let part = MigrationMessage.subscriptions(
            claim: number,
            epoch: 3,
            isLast: isLast,
            laggingPeers: [],
            ByteBuffer()
        )
        _ = core.onMessage(part, from: "a", now: self.now)
        return (core, number)
    }

    @Test(
        "a migration's destination ignores a premature or repeated report that the subscriptions are installed",
        arguments: [false, true]
    )
    func staleInstallation(isComplete: Bool) {
        var (core, number) = self.destination(hasAllSubscriptions: isComplete)
        let first = core.onInstalled(number, source: "a", tableSequence: 4, now: self.now)
        let second = core.onInstalled(number, source: "a", tableSequence: 5, now: self.now)
        #expect(first.isEmpty != isComplete)
        #expect(second.isEmpty)
    }

    @Test(
        "a destination records a session as recently migrated only once the lagging peer's backlog has arrived",
        arguments: [false, true]
    )
    func migrated(arrives: Bool) {
        var (core, number) = self.destination(hasAllSubscriptions: true)
        let key = ClaimKey(destination: "b", number: number)
        _ = core.onInstalled(number, source: "a", tableSequence: 4, now: self.now)
        _ = core.onQuiesced(key, source: "a", now: self.now)
        _ = core.onMessage(.marker(key, source: "a"), from: "a", now: self.now)
        let state = MigrationMessage.state(claim: number, isLast: true, laggingPeers: [self.x], ByteBuffer())
        _ = core.onMessage(state, from: "a", now: self.now)
        _ = core.onComplete(number, source: "a", isReadable: true, now: self.now)
        #expect(core.recentMigrations.sessions(from: self.a).isEmpty)
        let residual = MigrationMessage.residual(
            claim: number,
            laggingPeer: self.x,
            isMarked: false,
            isLast: true,
            ByteBuffer()
        )
        if arrives { _ = core.onMessage(residual, from: "a", now: self.now) }
        _ = core.onLost("a", now: self.now)
        #expect(core.recentMigrations.sessions(from: self.a).isEmpty != arrives)
    }

    @Test(
        "a destination lists a migrated session for its source's replica, unless the source is a promoted replica",
        arguments: [false, true]
    )
    func migratedFromPromotedReplica(isPromoted: Bool) {
        var (core, number) = self.destination(hasAllSubscriptions: true)
        core.keepsResidualQueues = false
        if isPromoted { _ = core.onPromotedReplica("a", of: NodeID(name: "p", epoch: 7), now: self.now) }
        let key = ClaimKey(destination: "b", number: number)
        _ = core.onInstalled(number, source: "a", tableSequence: 4, now: self.now)
        _ = core.onQuiesced(key, source: "a", now: self.now)
        _ = core.onMessage(.marker(key, source: "a"), from: "a", now: self.now)
        let state = MigrationMessage.state(claim: number, isLast: true, laggingPeers: [self.x], ByteBuffer())
        _ = core.onMessage(state, from: "a", now: self.now)
        _ = core.onComplete(number, source: "a", isReadable: true, now: self.now)
        #expect(core.recentMigrations.sessions(from: self.a).isEmpty == isPromoted)
        #expect(core.recentMigrations.mayHaveStaleCopy("s"))
    }
}
