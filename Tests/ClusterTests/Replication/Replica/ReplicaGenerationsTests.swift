import LocalBroker
import Logging
import TestSupport
import Testing

@testable import Cluster
@testable import DunlinClusterCore
@testable import DunlinStorage

@Suite("The replicas that a node holds for one primary")
struct ReplicaGenerationsTests {
    private static let logger = Logger(label: "test")

    private static func session(_ number: UInt64) -> Stored.Session {
        Stored.Session(number: number, clientID: "c\(number)", userName: nil, expirySeconds: 9, disconnectedAt: 0)
    }

    /// A batch with one new session, whose number is the batch's.
    private static func batch(
        _ number: UInt64,
        page: UInt64 = 1,
        generation: UInt64,
        isFirst: Bool = false,
        isLast: Bool = false
    ) -> ReplicaReceiver.Batch {
        ReplicaReceiver.Batch(
            position: ReplicaPosition(generation: generation, batch: number, page: page),
            changes: [.put(.session(Self.session(number)))],
            isFirst: isFirst,
            isLast: isLast
        )
    }

    private func sessions(_ replica: StoredReplica?) async throws -> [UInt64] {
        try await replica?.storage.read(.sessions, after: nil, limit: 100).compactMap { value in
            if case .session(let session) = value { session.number } else { nil }
        } ?? []
    }

    @Test("a replica node marks a replica as complete before it confirms the last page of the fill to the primary")
    func completeBeforeResponse() async {
        let store = ReplicaStore(ReplicaGenerations(of: "a", in: nil), logger: Self.logger)
        let primary = await withCheckedContinuation { continuation in
            store.apply(Self.batch(1, generation: 1, isFirst: true, isLast: true), epoch: 7, shift: 0) { _ in
                continuation.resume(returning: store.replicatedPrimary)
            }
        }
        #expect(primary == NodeID(name: "a", epoch: 7))
        await store.stop()
    }

    @Test("a replica stays in the status while it is handed out for promotion")
    func statusAfterDetaching() async {
        let store = ReplicaStore(ReplicaGenerations(of: "a", in: nil), logger: Self.logger)
        store.apply(Self.batch(1, generation: 1, isFirst: true, isLast: true), epoch: 7, shift: 0) { _ in }
        store.detach { _ in }
        await store.stop()
        #expect(store.status?.primary == "a")
    }

    @Test(
        "a replica node keeps a primary's old complete replica until the new replica is complete",
        arguments: [false, true]
    )
    func older(isOnDisk: Bool) async throws {
        try await TemporaryDirectory.with { directory async throws in
            var replicas = ReplicaGenerations(of: "a", in: isOnDisk ? directory : nil)
            let first = Self.batch(1, generation: 1, isFirst: true, isLast: true)
            #expect(try await replicas.apply(first, epoch: 7) == true)
            #expect(replicas.best?.header.isComplete == true)
            #expect(try await replicas.apply(Self.batch(2, generation: 1), epoch: 7) == true)
            #expect(try await replicas.apply(Self.batch(3, generation: 2, isFirst: true), epoch: 7) == true)
            #expect(try await self.sessions(replicas.best) == [1, 2])
            // Batches of the earlier generation are now ignored.
            #expect(try await replicas.apply(Self.batch(3, generation: 1), epoch: 7) == false)
            #expect(try await replicas.apply(Self.batch(4, page: 2, generation: 2, isLast: true), epoch: 7) == true)
            #expect(try await self.sessions(replicas.best) == [3, 4])
            #expect(replicas.older == nil)
            #expect(replicas.best?.status().sessions == 2)
            if isOnDisk { #expect(try TemporaryDirectory.names("\(directory)/a") == ["7-2"]) }
            await replicas.deleteAll()
            #expect(replicas.best == nil)
            #expect(try TemporaryDirectory.names(directory) == [])
        }
    }

    @Test("replicas that an earlier process left on disk are found, whatever the primary's name")
    func found() async throws {
        try await TemporaryDirectory.with { directory async throws in
            for (number, primary) in ["a", "../a b ß"].enumerated() {
                var replicas = ReplicaGenerations(of: primary, in: directory)
                let first = Self.batch(1, generation: 1, isFirst: true, isLast: number == 0)
                #expect(try await replicas.apply(first, epoch: 7) == true)
                #expect(try await replicas.apply(Self.batch(2, generation: 1), epoch: 7) == true)
                await replicas.close()
            }
            let found = await ReplicaGenerations.find(in: directory, Self.logger)
            #expect(Set(found.map(\.primary)) == ["a", "../a b ß"])
            for replicas in found {
                #expect(replicas.newest?.header.epoch == 7)
                #expect(replicas.newest?.header.position == ReplicaPosition(generation: 1, batch: 2, page: 1))
                #expect(replicas.newest?.header.isComplete == (replicas.primary == "a"))
                #expect(replicas.best?.status().sessions == 2)
                await replicas.close()
            }
        }
    }

    @Test("the replicas of different primaries get distinct, portable file names, whatever the primaries are called")
    func fileNames() {
        let long = String(repeating: "ß", count: 120)
        let primaries = ["a", "A", ".", "..", "a.b", "a/b", "a%2fb", "a b", "ß", long, long + "a", long + "b"]
        let names = primaries.map(ReplicaGenerations.fileName)
        #expect(Set(names).count == primaries.count)
        for name in names {
            #expect(name.utf8.count <= 255)
            #expect(!name.hasPrefix(".") && !name.contains("/"))
            #expect(name == name.lowercased())
        }
        #expect(names[0] == "a")
    }
}
