import NIOCore
import Protocol
import Testing

@testable import DunlinStorage
@testable import LocalBroker

@Suite("The broker of a promoted replica")
struct PromotedReplicaTests {
    private func promotedReplica(at host: Broker, _ storage: MemoryStorage, heldSeconds: UInt32) async throws -> Broker
    {
        try await host.makePromotedReplica(
            name: "n~1",
            storage: storage,
            nowMilliseconds: 1_000_000,
            willsHeldSeconds: heldSeconds,
            epoch: 1,
            freed: FreedIdentifiers(after: 0)
        )
    }

    @Test(
        "a session loaded by a promoted replica ranks as older than one that a node created just before the promotion"
    )
    func epochs() async throws {
        try await TestBroker.run(.test()) { test async throws in
            let session = Stored.Session(
                number: 1,
                clientID: "c",
                userName: nil,
                expirySeconds: .max,
                disconnectedAt: 999_999
            )
            let storage = MemoryStorage()
            try await storage.write([.put(.session(session))], isDurable: false)
            let elsewhere = test.broker.shared.makeEpoch()
            let promotedReplica = try await self.promotedReplica(at: test.broker, storage, heldSeconds: 0)
            let held = try await promotedReplica.heldSessions().get()
            await promotedReplica.stop()
            #expect(held.map(\.clientID) == ["c"])
            #expect(held.allSatisfy { $0.epoch < elsewhere })
        }
    }

    @Test(
        "a promoted replica postpones a session's expiry while its client may still be connected to the primary",
        arguments: [0, 300] as [UInt32],
        [0, 60] as [UInt32]
    )
    func ends(heldSeconds: UInt32, expirySeconds: UInt32) async throws {
        try await TestBroker.run(.test()) { test async throws in
            let session = Stored.Session(
                number: 1,
                clientID: "c",
                userName: nil,
                expirySeconds: expirySeconds,
                disconnectedAt: 0
            )
            let storage = MemoryStorage()
            try await storage.write([.put(.session(session))], isDurable: false)
            let promotedReplica = try await self.promotedReplica(at: test.broker, storage, heldSeconds: heldSeconds)
            let endsAt = try await promotedReplica.linkLoop.submit {
                promotedReplica.linkShard.sessions.values.first.flatMap {
                    promotedReplica.linkShard.migration.offlineDeadlines(of: $0).endsAt
                }
            }.get()
            await promotedReplica.stop()
            // A provisional persistent session is kept for another day, to be merged with its original.
            let retention: UInt64 = heldSeconds > 0 && expirySeconds > 0 ? 86_400 : 0
            let seconds = UInt64(heldSeconds + expirySeconds) + retention
            #expect(endsAt.map { ($0 - 1_000_000 + 30_000) / 60_000 } == (seconds == 0 ? nil : seconds / 60))
        }
    }

    @Test(
        "a promoted replica postpones wills for as long as the primary might still be alive to publish them",
        arguments: [0, 300]
    )
    func wills(heldSeconds: UInt32) async throws {
        try await TestBroker.run(.test()) { test async throws in
            let session = Stored.Session(
                number: 1,
                clientID: "c",
                userName: nil,
                expirySeconds: .max,
                disconnectedAt: 999_000
            )
            var record = ByteBuffer()
            withMessage { MessageRecord.append($0, qos: .atLeastOnce, to: &record) }
            let will = Stored.Will(
                session: 1,
                record: Array(record.readableBytesView),
                expirySeconds: nil,
                delaySeconds: 100,
                dueAt: 1_060_000
            )
            let storage = MemoryStorage()
            try await storage.write([.put(.session(session)), .put(.will(will))], isDurable: false)
            let promotedReplica = try await self.promotedReplica(at: test.broker, storage, heldSeconds: heldSeconds)
            await promotedReplica.stop()
            var held = will
            held.dueAt += UInt64(heldSeconds) * 1000
            #expect(try await storage.read(.wills, after: nil, limit: 2) == [.will(held)])
        }
    }
}
