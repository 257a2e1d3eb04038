import NIOCore
import Protocol
import Synchronization
import TestSupport
import Testing

@testable import DunlinStorage
@testable import LocalBroker

@Suite("Histories of acknowledged deliveries")
struct DeliveryHistoryTests {
    private let client = ClientID(text: "a")
    private var clientHash: UInt64 { self.client.withBytes { StableHash.hash($0) } }

    private func id(_ sequence: UInt64) -> MessageID { MessageID(stream: 1, sequence: sequence) }

    @Test("when the shared ring buffer of recent acknowledgements wraps, each session still reads only its own entries")
    func ring() {
        var ring = RecentAcknowledgements()
        let overwritten: UInt64 = ring.append(self.id(0), after: 0)
        var heads: [UInt64] = [0, 0]
        let end: UInt64 = RecentAcknowledgements.capacity + 10
        for number in 0..<end {
            let index = Int(number % 2)
            heads[index] = ring.append(self.id(number), after: heads[index])
        }
        ring.age()
        let odd: [MessageID] = stride(from: UInt64(11), to: end, by: 2).map { self.id($0) }
        #expect(ring.chain(endingAt: heads[1]) == odd)
        #expect(ring.chain(endingAt: overwritten).isEmpty)
        let last: UInt64 = ring.append(self.id(7), after: heads[0])
        ring.age()
        #expect(ring.chain(endingAt: last) == [self.id(7)])
    }

    @Test("the ring buffer of recent acknowledgements keeps all unexpired entries when it grows after wrapping")
    func growth() {
        var ring = RecentAcknowledgements()
        var head: UInt64 = 0
        var previous: [MessageID] = []
        for count in [3, 3, 3, 3, 40, 5, 700] {
            let ids = (0..<count).map { self.id(head + UInt64($0)) }
            for id in ids { head = ring.append(id, after: head) }
            #expect(ring.chain(endingAt: head) == previous + ids)
            ring.age()
            previous = ids
        }
    }

    @Test(
        "a message's ID is read correctly from its stored record, whether or not the record has an expiry field",
        arguments: [0, 9] as [UInt64],
        [false, true]
    )
    func identity(expiry: UInt64, hasIdentity: Bool) {
        let expected: MessageID = hasIdentity ? self.id(5) : .absent
        var record = ByteBuffer()
        withMessage(expiry: expiry) { (message: MessageView) -> Void in
            var message: MessageView = message
            message.id = expected
            MessageRecord.append(message, qos: .atLeastOnce, to: &record)
        }
        let found: MessageID = record.withUnsafeReadableBytes { MessageRecord.identity(of: $0) }
        #expect(found == expected)
    }

    @Test(
        "a delivery history that is stored and loaded again contains exactly the deliveries that were added to it",
        arguments: [3, 20, 200] as [UInt64]
    )
    func model(batch: UInt64) throws {
        var random = SplitMix64(seed: batch)
        var model = NumberRuns()
        var history = DeliveryHistory()
        var disk: [String: Stored.Setting] = [:]
        func write(_ changes: [JournalEntry]) {
            for case .put(.setting(let setting)) in changes { disk[setting.name] = setting }
            for case .delete(.setting(let name)) in changes { disk[name] = nil }
        }
        for _ in 0..<60 {
            let count: UInt64 = random.next() % batch
            for _ in 0...count {
                let id = MessageID(stream: random.next() % 3, sequence: random.next() % 200)
                model.insert(id)
                history.insert(id)
            }
            write(history.takeChanges(session: 4, client: self.clientHash))
            var stored = StoredHistories()
            for setting in disk.values { stored.add(setting) }
            let found: DeliveryHistory? = stored.take(session: 4, client: self.client)
            let loaded: DeliveryHistory = try #require(found)
            #expect(loaded.all == model)
            if random.next() % 8 == 0 { history = loaded }
        }
        write(history.takeDeletions(session: 4))
        #expect(disk.isEmpty)
        #expect(history.all == model)
    }

    @Test("stored delivery history rows are ignored if they are malformed, have no session or belong to another client")
    func invalidRows() {
        var runs = NumberRuns()
        runs.insert(self.id(1))
        let valid: Stored.Setting = DeliveryHistoryRow(session: 5, index: 0, client: self.clientHash, runs: runs)
            .setting
        #expect(valid.isReplicated)
        var settings: [Stored.Setting] = [
            valid, DeliveryHistoryRow(session: 4, index: 0, client: 1, runs: runs).setting,
        ]
        for name in ["ledger/4", "ledger/4/-1", "ledger/4/65536", "ledger/4/01"] {
            settings.append(Stored.Setting(name: name, value: valid.value))
        }
        for length in 0..<valid.value.count - 1 {
            settings.append(Stored.Setting(name: "ledger/4/\(length + 1)", value: String(valid.value.prefix(length))))
        }
        var stored = StoredHistories()
        for setting in settings { stored.add(setting) }
        stored.add(Stored.Setting(name: "members", value: ""))
        let found: DeliveryHistory? = stored.take(session: 4, client: self.client)
        let names: [String] = settings.map { $0.name }.sorted()
        #expect(found == nil)
        #expect(stored.unusedNames == names)
    }

    @Test(
        "a delivery history with too many streams forgets those with the fewest deliveries, except the current stream"
    )
    func streams() {
        var history = DeliveryHistory()
        let all: [UInt64] = [1, 2, 3, 4, 5]
        for stream in all {
            for number in 0..<stream { history.insert(MessageID(stream: stream, sequence: number)) }
        }
        let results: [Bool] = [
            history.limit(runs: 9, streams: 5, keeping: 1), history.limit(runs: 9, streams: 4, keeping: 1),
        ]
        let kept: [UInt64] = all.filter { history.all.contains(0, in: $0) }
        #expect(results == [false, true])
        #expect(kept == [1, 4, 5])
        #expect(history.all.runCount == 3)
    }

    @Test("a session's delivery history includes its recent acknowledgements, and outlasts the session's ledger")
    func lifetime() throws {
        let broker = try VirtualBroker(.test(), shardCount: 1)
        try broker.connect("a", expiry: 600).breakOff()
        broker.settle()
        let shard: Shard = broker.shards[0]
        let found: Session? = shard.sessions[self.client]
        let session: Session = try #require(found)
        session.lastAcknowledgement = shard.recentAcknowledgements.append(self.id(3), after: 0)
        shard.shared.reconciliation.isRecording.store(true, ordering: .relaxed)
        shard.reconciler.histories.update(session)
        var ledgers: [Bool] = []
        var histories: [Bool] = []
        for isHealthy in [true, true, false, true, true] {
            shard.reconciler.sweep(isHealthy: isHealthy)
            ledgers.append(session.state.ledger != nil)
            histories.append(session.state.hasDelivered(self.id(3), hasIdentity: true))
        }
        #expect(ledgers == [true, false, false, false, false])
        #expect(histories == [true, true, true, true, false])
    }
}
