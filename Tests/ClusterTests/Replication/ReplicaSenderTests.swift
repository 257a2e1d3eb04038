import LocalBroker
import NIOCore
import Testing

@testable import Cluster
@testable import DunlinClusterCore
@testable import DunlinStorage

@Suite("A primary's replication sender")
struct ReplicaSenderTests {
    private static let start = NIODeadline.uptimeNanoseconds(0)
    private static let noReplica = ReplicationResponse.none(.noReplica)

    private static func at(_ milliseconds: Int64) -> NIODeadline { self.start + .milliseconds(milliseconds) }

    private static func position(_ batch: UInt64, _ page: UInt64) -> ReplicaPosition {
        ReplicaPosition(generation: 3, batch: batch, page: page)
    }

    private static func batch(_ number: UInt64, _ changes: String = "x") -> ReplicationMessage {
        ReplicationMessage(generation: 3, batch: number, changes: ByteBuffer(string: changes))
    }

    /// Limits under which no comparison starts during a test.
    private static var quiet: ReplicaSender.Limits {
        var limits = ReplicaSender.Limits()
        limits.comparisonInterval = .hours(1)
        return limits
    }

    /// A sender of generation 3 whose storage has written four batches.
    private static func sender(_ limits: ReplicaSender.Limits = Self.quiet) -> ReplicaSender {
        ReplicaSender(generation: 3, stored: 4, limits: limits, now: self.start)
    }

    /// A sender whose replica is in sync, with all tables empty: page 1 starts the fill and page 2 ends it.
    private static func inSync(_ limits: ReplicaSender.Limits = Self.quiet) throws -> ReplicaSender {
        var sender = Self.sender(limits)
        _ = try sender.onResponse(Self.noReplica, now: Self.start)
        _ = sender.onRead(ReplicaPage([]), now: Self.start)
        _ = try sender.onResponse(.replicated(Self.position(4, 1)), now: Self.start)
        for _ in 1..<ReplicatedChanges.tables.count { _ = sender.onRead(ReplicaPage([]), now: Self.start) }
        _ = try sender.onResponse(.replicated(Self.position(4, 2)), now: Self.start)
        try #require(sender.phase == .inSync)
        return sender
    }

    @Test("a primary fills a replica one page at a time, awaiting each confirmation, and sends new batches meanwhile")
    func filling() throws {
        var sender = Self.sender()
        #expect(sender.onStored(batch: 5, changes: ByteBuffer(string: "x"), now: Self.start) == [])
        #expect(
            try sender.onResponse(Self.noReplica, now: Self.start) == [
                .read(StorageRead(table: .settings, after: nil, limit: 100))
            ]
        )
        // The first page is sent even if there is nothing in it.
        #expect(
            sender.onRead(ReplicaPage([]), now: Self.start)
                == [.send(ReplicationMessage(generation: 3, batch: 5, page: .init(number: 1)))]
        )
        #expect(sender.phase == .filling)
        #expect(sender.onStored(batch: 6, changes: ByteBuffer(string: "x"), now: Self.start) == [.send(Self.batch(6))])
        #expect(
            try sender.onResponse(.replicated(Self.position(5, 1)), now: Self.start)
                == [.read(StorageRead(table: .sessions, after: nil, limit: 100))]
        )
        let session = Stored.Session(number: 9, clientID: "c", userName: nil, expirySeconds: 1, disconnectedAt: 0)
        let page = ReplicaPage([.session(session)])
        #expect(
            sender.onRead(page, now: Self.start)
                == [.send(ReplicationMessage(generation: 3, batch: 6, page: .init(number: 2), changes: page.changes))]
        )
        #expect(try sender.onResponse(.replicated(Self.position(6, 1)), now: Self.start) == [])
        #expect(
            try sender.onResponse(.replicated(Self.position(6, 2)), now: Self.start)
                == [.read(StorageRead(table: .sessions, after: .session(9), limit: 200))]
        )
        for table in ReplicatedChanges.tables.dropFirst(2) {
            let next = StorageRead(table: table, after: nil, limit: 100)
            #expect(sender.onRead(ReplicaPage([]), now: Self.start) == [.read(next)])
        }
        let last = ReplicationMessage.Page(number: 3, isLast: true)
        #expect(
            sender.onRead(ReplicaPage([]), now: Self.start) == [
                .send(ReplicationMessage(generation: 3, batch: 6, page: last))
            ]
        )
        #expect(sender.phase == .filling)
        #expect(try sender.onResponse(.replicated(Self.position(6, 3)), now: Self.start) == [])
        #expect(sender.phase == .inSync)
    }

    @Test("a replica fill reads fewer rows per page when the values are large")
    func longValues() {
        var cursor = ReplicaCursor(limitMax: 1_000)
        for _ in 0..<3 { cursor.onRead(ReplicaPage([])) }
        let long = StoredValue.message(Stored.Message(number: 1, record: Array(repeating: 0, count: 100 << 10)))
        cursor.onRead(ReplicaPage([long]))
        #expect(cursor.next == StorageRead(table: .messages, after: .message(1), limit: 2))
    }

    @Test("a replica fill continues with the next table after a table's last page, even if that page is not empty")
    func lastPage() {
        var cursor = ReplicaCursor(limitMax: 1_000)
        cursor.onRead(ReplicaPage([.setting(Stored.Setting(name: "link/n", value: "1"))], isLast: true))
        #expect(cursor.next == StorageRead(table: .sessions, after: nil, limit: 100))
    }

    @Test("a replica fill uses larger pages while the primary is writing heavily, so that the fill catches up")
    func fastWriting() {
        let record = Array(repeating: 0 as UInt8, count: 1 << 10)
        var cursor = ReplicaCursor(limitMax: 1_000)
        for _ in 0..<3 { cursor.onRead(ReplicaPage([])) }
        for number in 1...9 as ClosedRange<UInt64> {
            cursor.onRead(ReplicaPage([.message(Stored.Message(number: number, record: record))]), written: 4 << 20)
        }
        #expect(cursor.next.map { 7_000...8_192 ~= $0.limit } == true)
    }

    @Test("after reconnecting to its replica node, a primary resends only the batches that the replica lacks")
    func resuming() throws {
        var sender = try Self.inSync()
        for number in 5...7 as ClosedRange<UInt64> {
            _ = sender.onStored(batch: number, changes: ByteBuffer(string: "x"), now: Self.start)
        }
        sender.onDisconnected(now: Self.start)
        #expect(sender.onStored(batch: 8, changes: ByteBuffer(string: "x"), now: Self.start) == [])
        #expect(
            try sender.onResponse(.replicated(Self.position(6, 2)), now: Self.at(1_000))
                == [.send(Self.batch(7)), .send(Self.batch(8))]
        )
        #expect(sender.confirmed.batch == 6)
        #expect(sender.phase == .inSync)
    }

    @Test(
        "a primary abandons a replica that cannot catch up from the buffered batches after reconnecting",
        arguments: [
            ReplicationResponse.replicated(ReplicaPosition(generation: 3, batch: 4, page: 2)), .none(.noReplica),
            .replicated(ReplicaPosition(generation: 2, batch: 9, page: 2)),
            .replicated(ReplicaPosition(generation: 3, batch: 9, page: 2)),
        ]
    )
    func missing(response: ReplicationResponse) throws {
        var sender = try Self.inSync()
        _ = sender.onStored(batch: 5, changes: ByteBuffer(), now: Self.start)
        _ = try sender.onResponse(.replicated(Self.position(5, 2)), now: Self.start)
        sender.onDisconnected(now: Self.start)
        #expect(try sender.onResponse(response, now: Self.start) == [.givenUp(.missingBatch)])
        #expect(sender.phase == .none)
        #expect(sender.onStored(batch: 6, changes: ByteBuffer(), now: Self.start) == [])
    }

    @Test("a replica that confirms nothing for two seconds is abandoned, even if it reconnects")
    func unresponsiveReplicaNode() throws {
        var sender = try Self.inSync()
        _ = sender.onStored(batch: 5, changes: ByteBuffer(), now: Self.at(100))
        _ = sender.onStored(batch: 6, changes: ByteBuffer(), now: Self.at(200))
        _ = try sender.onResponse(.replicated(Self.position(5, 2)), now: Self.at(1_000))
        #expect(sender.onTime(Self.at(2_999)) == [])
        sender.onDisconnected(now: Self.at(2_999))
        _ = try sender.onResponse(.replicated(Self.position(5, 2)), now: Self.at(2_999))
        #expect(sender.onTime(Self.at(3_000)) == [.givenUp(.unresponsive)])
    }

    @Test("an idle replica is sent an empty batch, and is abandoned if it does not respond")
    func idle() throws {
        var sender = try Self.inSync()
        #expect(sender.onTime(Self.at(999)) == [])
        #expect(sender.onTime(Self.at(1_000)) == [.send(Self.batch(4, ""))])
        _ = try sender.onResponse(.replicated(Self.position(4, 2)), now: Self.at(1_001))
        #expect(sender.onTime(Self.at(1_999)) == [])
        #expect(sender.onTime(Self.at(2_000)) == [.send(Self.batch(4, ""))])
        #expect(sender.onTime(Self.at(4_000)) == [.givenUp(.unresponsive)])
    }

    @Test("a primary abandons a replica node that it cannot reach for ten seconds")
    func unreachable() {
        var sender = Self.sender()
        #expect(sender.onTime(Self.at(9_999)) == [])
        #expect(sender.onTime(Self.at(10_000)) == [.givenUp(.unresponsive)])
    }

    @Test("a primary pauses storage writes while its replica has 8 MiB or more left to confirm")
    func full() throws {
        var sender = try Self.inSync()
        let changes = ByteBuffer(repeating: 0, count: 5 << 20)
        _ = sender.onStored(batch: 5, changes: changes, now: Self.start)
        #expect(!sender.isFull)
        _ = sender.onStored(batch: 6, changes: changes, now: Self.start)
        #expect(sender.isFull)
        _ = try sender.onResponse(.replicated(Self.position(5, 2)), now: Self.start)
        #expect(!sender.isFull)
    }

    @Test("a primary sends a long replication batch in several frames")
    func parts() throws {
        var limits = ReplicaSender.Limits()
        limits.frameBytes = 2
        var sender = try Self.inSync(limits)
        var parts = [Self.batch(5, "ab"), Self.batch(5, "cd"), Self.batch(5, "e")]
        parts[0].hasMore = true
        parts[1].hasMore = true
        let sent = sender.onStored(batch: 5, changes: ByteBuffer(string: "abcde"), now: Self.start)
        #expect(sent == parts.map { .send($0) })
    }

    @Test(
        "a primary abandons a replica when the replica node responds with a refusal",
        arguments: [ReplicaRefusal.missingBatch, .diskShort, .unwilling, .different]
    )
    func refusal(refusal: ReplicaRefusal) throws {
        var sender = try Self.inSync()
        #expect(try sender.onResponse(.none(refusal), now: Self.start) == [.givenUp(.refused(refusal))])
    }

    @Test("a primary does not start to fill a replica on a node that reports a shortage of memory")
    func noSpace() throws {
        var sender = Self.sender()
        #expect(try sender.onResponse(.none(.memoryShort), now: Self.start) == [.givenUp(.refused(.memoryShort))])
    }

    @Test("a primary treats it as an error if a replica node confirms a batch that was never sent")
    func impossible() throws {
        var sender = try Self.inSync()
        #expect(throws: LinkError.self) { try sender.onResponse(.replicated(Self.position(5, 2)), now: Self.start) }
        let later = ReplicaPosition(generation: 4, batch: 1, page: 1)
        #expect(throws: LinkError.self) { try sender.onResponse(.replicated(later), now: Self.start) }
    }

    @Test("a primary ignores a confirmation for an earlier generation of the replica")
    func earlierGeneration() throws {
        var sender = try Self.inSync()
        let earlier = ReplicaPosition(generation: 2, batch: 9, page: 9)
        #expect(try sender.onResponse(.replicated(earlier), now: Self.start) == [])
        #expect(sender.confirmed == Self.position(4, 2))
    }
}
