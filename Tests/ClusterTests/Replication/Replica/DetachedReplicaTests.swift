import LocalBroker
import Logging
import TestSupport
import Testing

@testable import Cluster
@testable import DunlinClusterCore
@testable import DunlinStorage

@Suite("Promoted replicas that are detached from their primary")
struct DetachedReplicaTests {
    private static let logger = Logger(label: "test")

    /// Writes and closes a complete replica with one session and its will.
    private func replica(epoch: UInt64, wasPromoted: Bool, in root: String) async throws -> StoredReplica {
        let position = ReplicaPosition(generation: 1, batch: 5, page: 1)
        let head = ReplicaHeader(primary: "a", epoch: epoch, position: position, isComplete: true)
        let replica = try await StoredReplica(head, in: "\(root)/a/\(epoch)-1")
        let session = Stored.Session(number: 1, clientID: "c", userName: nil, expirySeconds: 9, disconnectedAt: 0)
        let will = Stored.Will(session: 1, record: [0, 0, 1, 0x74], expirySeconds: nil, delaySeconds: 0, dueAt: 0)
        // A stored clock shows that the replica was promoted, because only a running broker writes one. A provisional
        // mark shows no such thing, because it is replicated.
        let setting = Stored.Setting(name: wasPromoted ? "clock" : "provisional/1", value: "1")
        let changes: [StorageChange] = [
            .put(.setting(head.setting)), .put(.setting(setting)), .put(.session(session)), .put(.will(will)),
        ]
        try await replica.storage.write(changes, isDurable: false)
        await replica.close()
        return replica
    }

    @Test(
        "a promoted replica that is detached from its primary gets a new name, keeps its sessions and loses its wills"
    )
    func detach() async throws {
        try await TemporaryDirectory.with { (root: String) async throws -> Void in
            let replica: StoredReplica = try await self.replica(epoch: 7, wasPromoted: true, in: root)
            let result: StoredReplica? = await replica.detached(in: root, Self.logger)
            let detached: StoredReplica = try #require(result)
            let wills = try await detached.storage.read(.wills, after: nil, limit: 10)
            await detached.close()
            let left: [String] = try TemporaryDirectory.names("\(root)/a")
            #expect(wills.isEmpty)
            #expect(left.isEmpty)
            #expect(detached.header.primary != "a")
            #expect(detached.header.position == replica.header.position)
            #expect(detached.status().sessions == 1)
        }
    }

    @Test(
        "at startup, a node keeps a replica from a primary's earlier boot epoch only if that replica was promoted",
        arguments: [false, true]
    )
    func group(wasPromoted: Bool) async throws {
        try await TemporaryDirectory.with { (root: String) async throws -> Void in
            _ = try await self.replica(epoch: 7, wasPromoted: wasPromoted, in: root)
            _ = try await self.replica(epoch: 8, wasPromoted: false, in: root)
            let expected: [UInt64] = wasPromoted ? [8, 7] : [8]
            // A second restart finds the same replicas.
            for _ in 0..<2 {
                let found: [ReplicaGenerations] = await ReplicaGenerations.find(in: root, Self.logger)
                for replicas in found { await replicas.close() }
                let epochs: [UInt64] = found.compactMap { $0.complete?.header.epoch }
                let left: [String] = try TemporaryDirectory.names("\(root)/a")
                #expect(epochs == expected)
                #expect(left == ["8-1"])
            }
        }
    }
}
