import LocalBroker
import Logging
import NIOCore
import TestSupport
import Testing

@testable import Cluster
@testable import DunlinClusterCore
@testable import DunlinStorage

@Suite("Comparing replicas with their primary's storage")
struct ReplicaComparisonTests {
    private static let start = NIODeadline.uptimeNanoseconds(0)
    private static let position = ReplicaPosition(generation: 3, batch: 4, page: 2)

    private static func at(_ milliseconds: Int64) -> NIODeadline { self.start + .milliseconds(milliseconds) }

    private static func receipt(_ packetID: UInt16, session: UInt64 = 1) -> StoredValue {
        .receipt(Stored.Receipt(session: session, packetID: packetID))
    }

    /// A comparison page as a replica node receives it.
    private static func page(
        _ values: [StoredValue],
        of table: StorageTable = .receipts,
        after: StorageKey? = nil,
        isLast: Bool = false
    ) throws -> ReplicaComparison {
        let keys = (after.map { [$0] } ?? []) + values.map(\.key)
        let comparison = ReplicationMessage.Comparison(table: table, isFirst: after == nil, isLast: isLast)
        return try ReplicaComparison(comparison, keys.map { .delete($0) }, at: self.position)
    }

    // MARK: The primary

    /// Returns a sender whose replica is in sync and has only empty tables.
    private static func sender() throws -> ReplicaSender {
        var sender = ReplicaSender(generation: 3, stored: 4, now: self.start)
        _ = try sender.onResponse(.none(.noReplica), now: self.start)
        _ = sender.onRead(ReplicaPage([]), now: self.start)
        _ = try sender.onResponse(.replicated(ReplicaPosition(generation: 3, batch: 4, page: 1)), now: self.start)
        for _ in 1..<ReplicatedChanges.tables.count { _ = sender.onRead(ReplicaPage([]), now: self.start) }
        // Nothing is compared while the replica is being filled.
        #expect(sender.onTime(self.at(999)) == [])
        _ = try sender.onResponse(.replicated(self.position), now: self.start)
        try #require(sender.phase == .inSync)
        return sender
    }

    private static func read(_ instructions: [ReplicaSender.Instruction]) -> [StorageRead] {
        instructions.compactMap { if case .read(let read) = $0 { read } else { nil } }
    }

    @Test("a replica comparison sends one page of keys per second, and pauses after each pass through the tables")
    func pace() throws {
        var sender = try Self.sender()
        #expect(Self.read(sender.onTime(Self.at(999))) == [])
        let tables: [StorageTable] = [.sessions, .subscriptions, .messages, .deliveries, .receipts, .wills, .sessions]
        for (second, table) in zip([1, 2, 3, 4, 5, 6, 36], tables) {
            let now = Self.at(Int64(second) * 1_000)
            #expect(Self.read(sender.onTime(now - .milliseconds(1))) == [])
            #expect(Self.read(sender.onTime(now)) == [StorageRead(table: table, after: nil, limit: 100)])
            #expect(Self.read(sender.onTime(now + .seconds(1))) == [])
            let comparison = ReplicationMessage.Comparison(table: table, isFirst: true, isLast: true)
            #expect(
                sender.onRead(ReplicaPage([]), now: now)
                    == [.send(ReplicationMessage(generation: 3, batch: 4, comparison: comparison))]
            )
            #expect(Self.read(sender.onTime(now + .milliseconds(999))) == [])
            _ = try sender.onResponse(.replicated(Self.position), now: now + .milliseconds(999))
        }
        #expect(sender.unconfirmedBytes == 0)
        #expect(sender.confirmed == Self.position)
    }

    @Test("each page of a replica comparison continues after the previous one, and refers to the latest batch")
    func pages() throws {
        var sender = try Self.sender()
        _ = sender.onTime(Self.at(1_000))
        let sessions = (1...3 as ClosedRange<UInt64>).map { number in
            StoredValue.session(
                Stored.Session(number: number, clientID: "c", userName: nil, expirySeconds: 1, disconnectedAt: 0)
            )
        }
        _ = sender.onRead(ReplicaPage(Array(sessions[..<2])), now: Self.at(1_000))
        _ = sender.onStored(batch: 5, changes: ByteBuffer(), now: Self.at(1_000))
        _ = try sender.onResponse(.replicated(ReplicaPosition(generation: 3, batch: 5, page: 2)), now: Self.at(1_000))
        #expect(
            Self.read(sender.onTime(Self.at(2_000)))
                == [StorageRead(table: .sessions, after: .session(2), limit: 200)]
        )
        let message = ReplicationMessage(
            generation: 3,
            batch: 5,
            comparison: .init(table: .sessions, isFirst: false, isLast: true),
            changes: ReplicatedChanges.encode([.delete(.session(2)), .delete(.session(3))])
        )
        #expect(sender.onRead(ReplicaPage([sessions[2]], isLast: true), now: Self.at(2_000)) == [.send(message)])
    }

    @Test("a replica comparison reads a page again if the connection was down when it was first read")
    func broken() throws {
        var sender = try Self.sender()
        let read = Self.read(sender.onTime(Self.at(1_000)))
        sender.onDisconnected(now: Self.at(1_000))
        #expect(sender.onRead(ReplicaPage([]), now: Self.at(1_000)) == [])
        #expect(sender.onTime(Self.at(2_000)) == [])
        _ = try sender.onResponse(.replicated(Self.position), now: Self.at(2_000))
        #expect(Self.read(sender.onTime(Self.at(2_000))) == read)
    }

    // MARK: Transport

    @Test("a page of a replica comparison reaches the replica node unchanged, even in several parts")
    func receiver() throws {
        var receiver = ReplicaReceiver(epoch: 1, applied: Self.position, isComplete: true)
        let page = try Self.page([Self.receipt(8), Self.receipt(1, session: 2)], after: Self.receipt(7).key)
        var message = ReplicationMessage(
            generation: 3,
            batch: 4,
            comparison: .init(table: .receipts, isFirst: false, isLast: false),
            changes: ReplicatedChanges.encode([.delete(Self.receipt(7).key)] + page.keys.map { .delete($0) })
        )
        var frame = ByteBuffer()
        LinkFrame.replication(message).encode(into: &frame)
        var decoder = LinkFrameDecoder(frameBytesMax: 1_000)
        decoder.buffer = frame
        let arrived = try decoder.next()
        #expect(arrived == LinkFrame.replication(message))
        // A comparison needs no disk space.
        #expect(try receiver.onMessage(message, shortage: .diskShort) == .compare(page))
        var part = message
        part.changes = message.changes.readSlice(length: 2) ?? ByteBuffer()
        part.hasMore = true
        #expect(try receiver.onMessage(part) == .response(.replicated(Self.position)))
        #expect(try receiver.onMessage(message) == .compare(page))
        #expect(receiver.applied == Self.position)
    }

    @Test("a replica node reports a missing batch if a comparison refers to a batch that it has not received")
    func missingBatch() throws {
        var receiver = ReplicaReceiver(epoch: 1, applied: Self.position, isComplete: true)
        let comparison = ReplicationMessage.Comparison(table: .wills, isFirst: true, isLast: true)
        let message = ReplicationMessage(generation: 3, batch: 5, comparison: comparison)
        #expect(try receiver.onMessage(message) == .response(.none(.missingBatch)))
    }

    @Test(
        "a replica is invalidated if a comparison finds a difference, unless the comparison is of an earlier generation"
    )
    func difference() throws {
        var receiver = ReplicaReceiver(epoch: 1, applied: Self.position, isComplete: true)
        var earlier = try Self.page([])
        earlier.position.generation = 2
        #expect(receiver.onCompared(earlier, .different) == nil)
        #expect(receiver.applied == Self.position)
        let present = try Self.page([])
        #expect(receiver.onCompared(present, .different) == ReplicationResponse.none(.different))
        #expect(receiver.onConnected(epoch: 1) == .none(.noReplica))
    }

    @Test("a replica comparison page is rejected if it lacks its start key, or contains a value or another table's key")
    func malformed() {
        let comparison = ReplicationMessage.Comparison(table: .receipts, isFirst: false, isLast: true)
        for changes in [[], [.put(Self.receipt(1))], [.delete(.session(1))]] as [[StorageChange]] {
            #expect(throws: LinkError.self) { try ReplicaComparison(comparison, changes, at: Self.position) }
        }
    }

    // MARK: The replica node

    /// Runs `body` with a store whose replica has only the receipts 2, 4, 6 and 8 of session 1.
    private func withStore(
        isOnDisk: Bool = false,
        log: LogLines = LogLines(),
        _ body: (ReplicaStore) async throws -> Void
    ) async throws {
        try await TemporaryDirectory.with { directory async throws in
            var replicas = ReplicaGenerations(of: "a", in: isOnDisk ? directory : nil)
            let batch = ReplicaReceiver.Batch(
                position: Self.position,
                changes: [2, 4, 6, 8].map { .put(Self.receipt($0)) },
                isFirst: true,
                isLast: true
            )
            #expect(try await replicas.apply(batch, epoch: 7) == true)
            let store = ReplicaStore(replicas, logger: log.logger)
            try await body(store)
            await store.stop()
        }
    }

    private func compare(
        _ page: ReplicaComparison,
        with store: ReplicaStore,
        epoch: UInt64 = 7
    ) async -> ReplicaRefusal? {
        await withCheckedContinuation { continuation in
            store.compare(page, epoch: epoch) { continuation.resume(returning: $0) }
        }
    }

    @Test(
        "a replica comparison finds no difference in matching pages, wherever they begin and end",
        arguments: [false, true]
    )
    func equal(isOnDisk: Bool) async throws {
        try await self.withStore(isOnDisk: isOnDisk) { store in
            let all = [2, 4, 6, 8].map { Self.receipt($0) }
            let pages = [
                try Self.page(all, isLast: true), try Self.page(all), try Self.page(Array(all[..<2])),
                try Self.page(Array(all[1...2]), after: all[0].key),
                try Self.page(Array(all[2...]), after: all[1].key, isLast: true),
                // In the next two pages, the start key is the table's last key, or a key that has been deleted since.
                try Self.page([], after: all[3].key, isLast: true),
                try Self.page(Array(all[2...]), after: Self.receipt(5).key, isLast: true),
                try Self.page([], of: .messages, isLast: true),
            ]
            for page in pages { #expect(await self.compare(page, with: store) == nil) }
        }
    }

    @Test(
        "a replica comparison detects a missing or surplus row and names it in the log",
        arguments: [
            // The difference is at the start, in the middle or at the end.
            ([1, 2, 4], false, "missing=session 1, packet identifier 1"),
            ([4, 6], false, "surplus=session 1, packet identifier 2"),
            ([2, 4, 5, 6, 8], true, "missing=session 1, packet identifier 5"),
            ([2, 6], false, "surplus=session 1, packet identifier 4"),
            ([2, 4, 6, 8, 9], true, "missing=session 1, packet identifier 9"),
            ([2, 4, 6, 7], false, "missing=session 1, packet identifier 7"),
            ([2, 4, 6], true, "surplus=session 1, packet identifier 8"),
            ([], true, "surplus=session 1, packet identifier 2"),
        ] as [([UInt16], Bool, String)]
    )
    func different(packetIDs: [UInt16], isLast: Bool, text: String) async throws {
        let log = LogLines()
        try await self.withStore(log: log) { store in
            let page = try Self.page(packetIDs.map { Self.receipt($0) }, isLast: isLast)
            #expect(await self.compare(page, with: store) == .different)
            #expect(log.lines(with: "differs", "owner=a", "table=receipts", text).count == 1)
            // The differing replica is kept until a new replica is complete.
            #expect(store.completeHeader?.position.batch == 4)
        }
    }

    @Test("a replica node skips a comparison if its replica is at a different boot epoch or batch than the comparison")
    func otherPosition() async throws {
        try await self.withStore { store in
            var page = try Self.page([], isLast: true)
            #expect(await self.compare(page, with: store, epoch: 8) == nil)
            page.position.batch = 5
            #expect(await self.compare(page, with: store) == nil)
        }
    }
}
