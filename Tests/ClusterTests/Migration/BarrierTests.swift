import LocalBroker
import NIOCore
import Testing

@testable import Cluster
@testable import DunlinClusterCore

/// The promoted replica `x` sends a barrier to `b`, the destination of the migration of client `s`.
@Suite("Wills during session migration")
struct BarrierTests {
    private let now = NIODeadline.uptimeNanoseconds(1_000_000_000)
    private let x = NodeID(name: "x", epoch: 7)
    private var core = MigrationCore(name: "b", epoch: 0)

    init() {
        for peer in ["a", "x"] { _ = self.core.onKnown(peer, epoch: 7, now: self.now) }
        _ = self.core.onLinkUp("a", now: self.now)
    }

    private mutating func receive(_ message: MigrationMessage, from peer: String) -> [MigrationCore.Action] {
        _ = self.core.onMessage(message, from: peer, now: self.now)
        return self.core.passBarriers()
    }

    private mutating func beginMigration(of clientID: String = "s", from source: String = "a") -> UInt64 {
        let number = self.core.onConnect(clientID: clientID, userName: nil, discards: false, epoch: 9, now: self.now)
            .number
        _ = self.receive(
            .subscriptions(claim: number, epoch: 3, isLast: true, laggingPeers: [], ByteBuffer()),
            from: source
        )
        _ = self.core.onInstalled(number, source: source, tableSequence: 4, now: self.now)
        return number
    }

    private mutating func endMigration(_ number: UInt64, laggingPeers: [NodeID]) -> [MigrationCore.Action] {
        let key = ClaimKey(destination: "b", number: number)
        _ = self.core.onQuiesced(key, source: "a", now: self.now)
        for peer in laggingPeers.isEmpty ? ["a", "x"] : ["a"] {
            _ = self.receive(.marker(key, source: "a"), from: peer)
        }
        _ = self.receive(.state(claim: number, isLast: true, laggingPeers: laggingPeers, ByteBuffer()), from: "a")
        _ = self.core.onComplete(number, source: "a", isReadable: true, now: self.now)
        return self.core.passBarriers()
    }

    @Test("a node responds to a will barrier once its current migrations finish, without waiting for later migrations")
    mutating func migration() {
        let number = self.beginMigration()
        #expect(self.receive(.barrier(1), from: "x").isEmpty)
        _ = self.beginMigration(of: "t")
        #expect(
            self.endMigration(number, laggingPeers: []) == [.send(.barrierPassed(1, wasLaggingPeer: false), to: "x")]
        )
        #expect(self.core.passBarriers().isEmpty)
    }

    @Test("a node delays its will barrier response until a migration's source forwards the barrier sender's backlog")
    mutating func residual() {
        let number = self.beginMigration()
        #expect(self.receive(.barrier(1), from: "x").isEmpty)
        #expect(self.endMigration(number, laggingPeers: [self.x]).isEmpty)
        let residual = MigrationMessage.residual(
            claim: number,
            laggingPeer: self.x,
            isMarked: false,
            isLast: true,
            ByteBuffer()
        )
        #expect(self.receive(residual, from: "a") == [.send(.barrierPassed(1, wasLaggingPeer: true), to: "x")])
    }

    @Test("a will barrier does not wait for migrations from the promoted replica that sent the barrier")
    mutating func ownSessions() {
        _ = self.core.onLinkUp("x", now: self.now)
        _ = self.beginMigration(from: "x")
        _ = self.core.onConnect(clientID: "t", userName: nil, discards: false, epoch: 9, now: self.now)
        #expect(self.receive(.barrier(1), from: "x") == [.send(.barrierPassed(1, wasLaggingPeer: false), to: "x")])
    }

    @Test("a node does not respond to a will barrier if the promoted replica that sent it is gone")
    mutating func absentPeer() {
        let number = self.beginMigration()
        #expect(self.receive(.barrier(1), from: "x").isEmpty)
        _ = self.core.onPeerAbsent("x", now: self.now) + self.core.onLost("x", now: self.now)
        #expect(self.endMigration(number, laggingPeers: []).isEmpty)
    }
}
