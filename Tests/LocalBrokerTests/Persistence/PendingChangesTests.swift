import TestSupport
import Testing

@testable import DunlinStorage
@testable import LocalBroker

/// Tests which of the submitted changes are written.
@Suite("Changes that wait to be written")
struct PendingChangesTests {
    private static let topic = Array("t".utf8)

    private func enqueue(_ session: UInt64, _ message: UInt64) -> JournalEntry {
        .enqueue(.test(session: session, message: message), record: [UInt8(truncatingIfNeeded: message)])
    }

    private func delivered(_ session: UInt64, _ message: UInt64) -> JournalEntry {
        .delete(.delivery(session: session, message: message))
    }

    private func setting(_ value: String) -> StoredValue {
        .setting(Stored.Setting(name: "n", value: value))
    }

    @Test("a message queued for many sessions is written to storage only once")
    func writtenOnce() {
        var pending = PendingChanges()
        for session in 1...3 { pending.add(self.enqueue(UInt64(session), 7)) }
        let changes = pending.take()
        #expect(changes.count == 4)
        #expect(changes.contains(.put(.message(Stored.Message(number: 7, record: [7])))))
    }

    @Test("a pending message that is delivered before the next storage write leaves nothing to write")
    func delivered() {
        var pending = PendingChanges()
        pending.add(self.enqueue(1, 7))
        pending.add(.put(.delivery(.test(message: 7, isReceived: true))))
        pending.add(self.delivered(1, 7))
        #expect(pending.isEmpty)
    }

    @Test("a stored message is deleted together with its last delivery")
    func lastSession() {
        var pending = PendingChanges()
        pending.add(self.enqueue(1, 7))
        pending.add(self.enqueue(2, 7))
        _ = pending.take()
        pending.onWritten()
        pending.add(self.delivered(1, 7))
        #expect(pending.take() == [.delete(.delivery(session: 1, message: 7))])
        pending.onWritten()
        pending.add(self.delivered(2, 7))
        let changes = pending.take()
        #expect(changes.count == 2)
        #expect(changes.contains(.delete(.message(7))))
    }

    @Test("a message loaded at startup is deleted with its last delivery")
    func loaded() {
        var pending = PendingChanges()
        pending.onLoaded(deliveriesOf: [7, 7])
        pending.add(self.delivered(1, 7))
        pending.add(self.delivered(2, 7))
        #expect(pending.take().contains(.delete(.message(7))))
    }

    @Test("a message loaded at startup is kept until all of its loaded deliveries are finished")
    func uncounted() {
        var pending = PendingChanges()
        pending.onLoaded(deliveriesOf: [7, 7, 8])
        pending.add(self.delivered(1, 7))
        pending.add(self.delivered(1, 8))
        let changes = pending.take()
        #expect(!changes.contains(.delete(.message(7))))
        #expect(changes.contains(.delete(.message(8))))
        pending.onWritten()
        pending.add(self.delivered(2, 7))
        #expect(pending.take().contains(.delete(.message(7))))
    }

    @Test("when a session ends, its stored queue is deleted page by page before its remaining rows are deleted")
    func endedSession() {
        var pending = PendingChanges()
        for message in 1...3 { pending.add(self.enqueue(1, UInt64(message))) }
        pending.add(self.enqueue(2, 3))
        _ = pending.take()
        pending.onWritten()
        pending.add(self.delivered(1, 1))
        pending.add(.endSession(1, tailAfter: 1))
        #expect(pending.tails == [1: 1])
        let first = Set(pending.take().compactMap(\.deletedKey))
        #expect(first == [.session(1), .message(1), .delivery(session: 1, message: 1)])
        pending.onWritten()
        pending.deleteTail(of: 1, [2, 3])
        #expect(pending.tails == [1: 3])
        let keys = Set(pending.take().compactMap(\.deletedKey))
        #expect(keys == [.message(2), .delivery(session: 1, message: 2), .delivery(session: 1, message: 3)])
        pending.onWritten()
        pending.deleteTail(of: 1, [])
        #expect(pending.tails.isEmpty)
        #expect(pending.take() == [.deleteSession(1)])
    }

    @Test("of several pending values for one storage key, only the last is written")
    func lastValue() {
        var pending = PendingChanges()
        pending.add(.put(self.setting("a")))
        pending.add(.put(self.setting("b")))
        #expect(pending.take() == [.put(self.setting("b"))])
    }

    @Test("deleting a session discards its changes that have not yet been written to storage")
    func deletedSession() {
        var pending = PendingChanges()
        pending.add(.put(.receipt(Stored.Receipt(session: 1, packetID: 5))))
        pending.add(.deleteSession(1))
        #expect(pending.take() == [.deleteSession(1)])
    }

    @Test("of two retained values for a topic, the one with the higher timestamp is written", arguments: [false, true])
    func stamps(comesFirst: Bool) {
        var pending = PendingChanges()
        let values = [StoredValue.retained("t", "new", stamp: 6), .retained("t", "old", stamp: 5)]
        for value in comesFirst ? values : values.reversed() { pending.add(.put(value)) }
        #expect(pending.take() == [.put(values[0])])
    }

    @Test(
        "purging a retained message's tombstone deletes an older value of the topic from storage, but not a newer one",
        arguments: [false, true]
    )
    func tombstone(comesFirst: Bool) {
        var pending = PendingChanges()
        let entries = [
            JournalEntry.deleteRetained(topic: Self.topic, stamp: 5), .put(.retained("t", "new", stamp: 6)),
        ]
        for entry in comesFirst ? entries : entries.reversed() { pending.add(entry) }
        #expect(pending.take().contains(.put(.retained("t", "new", stamp: 6))))
        pending.onWritten()
        pending.add(.put(.retained("t", "old", stamp: 4)))
        pending.add(.deleteRetained(topic: Self.topic, stamp: 5))
        #expect(pending.take() == [.deleteRetained(topic: Self.topic, stamp: 5)])
    }

    @Test("pending messages are written to storage in the order of their message numbers")
    func journal() {
        var pending = PendingChanges()
        pending.add(self.enqueue(1, 1))
        _ = pending.take()
        pending.onWritten()
        pending.add(self.delivered(1, 1))
        for message in 2...50 as ClosedRange<UInt64> { pending.add(self.enqueue(1, message)) }
        let numbers = pending.take().compactMap { if case .put(.message(let new)) = $0 { new.number } else { nil } }
        #expect(numbers == Array(2...50))
    }

    @Test(
        "after random enqueues, deliveries and failed writes, storage holds exactly the queued messages",
        arguments: 1...20
    )
    func anyOrder(seed: Int) async throws {
        var generator = SplitMix64(seed: UInt64(seed))
        var pending = PendingChanges()
        let storage = MemoryStorage()
        var waiting: [(session: UInt64, message: UInt64)] = []
        for round in 0..<100 as Range<UInt64> {
            let changes = pending.take()
            let keys = changes.compactMap { if case .put(let value) = $0 { value.key } else { $0.deletedKey } }
            #expect(Set(keys).count == changes.count)
            for _ in 0..<Int.random(in: 0...8, using: &generator) {
                if !waiting.isEmpty, Int.random(in: 0..<3, using: &generator) == 0 {
                    let over = waiting.remove(at: Int.random(in: waiting.indices, using: &generator))
                    pending.add(self.delivered(over.session, over.message))
                    continue
                }
                // Each shard numbers its messages independently, so the numbers arrive out of order.
                let new = (UInt64.random(in: 1...3, using: &generator), 1 + round * 4 + generator.next() % 8)
                guard !waiting.contains(where: { $0 == new }) else { continue }
                waiting.append(new)
                pending.add(self.enqueue(new.0, new.1))
            }
            if Int.random(in: 0..<4, using: &generator) == 0 {
                pending.onFailed()
            } else {
                try await storage.write(changes, isDurable: false)
                pending.onWritten()
            }
        }
        try await storage.write(pending.take(), isDurable: false)
        let deliveries = try await storage.read(.deliveries, after: nil, limit: .max).map(\.key)
        #expect(Set(deliveries) == Set(waiting.map { .delivery(session: $0.session, message: $0.message) }))
        let messages = try await storage.read(.messages, after: nil, limit: .max).map(\.key)
        #expect(Set(messages) == Set(waiting.map { .message($0.message) }))
    }

    // MARK: After a failure

    @Test("the changes of a failed write are retried together with newer ones")
    func failed() {
        var pending = PendingChanges()
        pending.add(.put(self.setting("a")))
        pending.add(self.enqueue(1, 7))
        _ = pending.take()
        pending.add(.put(self.setting("b")))
        pending.onFailed()
        let changes = pending.take()
        #expect(changes.count == 3)
        #expect(changes.contains(.put(self.setting("b"))))
    }

    @Test("if a message is delivered while its storage write is failing, the write is not retried")
    func failedAndDelivered() {
        var pending = PendingChanges()
        pending.add(self.enqueue(1, 7))
        _ = pending.take()
        pending.add(self.delivered(1, 7))
        pending.onFailed()
        #expect(pending.isEmpty)
    }

    @Test("a message that is queued again while its deletion is failing is still deleted after the new delivery")
    func failedDeletion() {
        var pending = PendingChanges()
        pending.onLoaded(deliveriesOf: [7])
        pending.add(self.delivered(1, 7))
        _ = pending.take()
        pending.add(self.enqueue(2, 7))
        pending.onFailed()
        pending.add(self.delivered(2, 7))
        #expect(pending.take().contains(.delete(.message(7))))
    }

    @Test("a session's deletion from storage is retried after a failed write")
    func failedSessionDeletion() {
        var pending = PendingChanges()
        pending.add(.deleteSession(1))
        _ = pending.take()
        pending.onFailed()
        #expect(pending.take() == [.deleteSession(1)])
    }

    @Test("after a failed write, an older retained value does not replace the newer one being retried")
    func failedOlderValue() {
        var pending = PendingChanges()
        pending.add(.put(.retained("t", "new", stamp: 6)))
        _ = pending.take()
        pending.add(.put(.retained("t", "old", stamp: 5)))
        pending.onFailed()
        #expect(pending.take() == [.put(.retained("t", "new", stamp: 6))])
    }
}

extension StorageChange {
    fileprivate var deletedKey: StorageKey? {
        if case .delete(let key) = self { key } else { nil }
    }
}

extension PendingChanges {
    fileprivate mutating func onLoaded(deliveriesOf messages: [UInt64]) {
        var counts = MessageCounts()
        for message in messages { counts.add(message) }
        self.onLoaded(counts, orphans: [])
    }
}
