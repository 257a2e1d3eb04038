import Testing

@testable import DunlinStorage
@testable import LocalBroker

@Suite("Messages that wait for disk space")
struct StorageBacklogTests {
    private func enqueue(_ message: UInt64) -> JournalEntry { .enqueue(.test(message: message), record: [1]) }

    /// Submits entries while the disk is full, and returns the part that is written.
    @discardableResult
    private func submit(
        _ entries: [JournalEntry],
        ticket: UInt64 = 1,
        awaitsSubscribers: Bool = false,
        to backlog: inout StorageBacklog
    ) -> StorageSubmission {
        var submission = StorageSubmission(entries: entries, tickets: [StorageWriter.Ticket(shard: 0, number: ticket)])
        submission.tickets[0].awaitsSubscribers = awaitsSubscribers
        submission.bytes = SpaceEstimate.total(of: entries)
        var available: Int = 0
        return backlog.admit([submission], available: &available)[0]
    }

    @Test("on a full disk, deletions are written ahead of waiting messages, but peers' stream positions are not")
    func overtaking() {
        var backlog = StorageBacklog()
        let position = PeerPosition(name: "a", epoch: 1, stream: 1, sequence: 1)
        let first = self.submit([self.enqueue(2), .put(.setting(position.setting))], to: &backlog)
        #expect(first.entries.isEmpty)
        #expect(first.tickets[0].postponed == .ownMessages)
        let second = self.submit([.delete(.delivery(session: 1, message: 1))], ticket: 2, to: &backlog)
        #expect(second.entries.count == 1)
        #expect(second.tickets[0].postponed == .earlierMessages)
        var available: Int = 1000
        let released = backlog.release(available: &available, maySplit: false)
        #expect(released?.entries.count == 2)
        #expect(released?.tickets.first?.number == 2)
        #expect(backlog.isEmpty)
    }

    @Test("messages that are delivered or discarded while they wait for disk space are never written")
    func cancellation() {
        var backlog = StorageBacklog()
        let retained = Stored.Retained(topic: [1], record: [1], stamp: 1)
        self.submit([self.enqueue(1), self.enqueue(2), .put(.retained(retained))], to: &backlog)
        let rest = self.submit([.delete(.delivery(session: 1, message: 1))], to: &backlog)
        #expect(rest.entries.isEmpty)
        self.submit([.endSession(1, tailAfter: 1), .deleteRetained(topic: [1], stamp: 2)], to: &backlog)
        var available: Int = 0
        let released = backlog.release(available: &available, maySplit: false)
        #expect(released?.entries.count == 0)
        #expect(backlog.isEmpty)
    }

    @Test("a ticket that awaits subscribers is reported when its last message is deleted, even if earlier ones wait")
    func subscribers() {
        var backlog = StorageBacklog()
        self.submit([self.enqueue(1)], to: &backlog)
        let first = self.submit([self.enqueue(2), self.enqueue(3)], ticket: 2, awaitsSubscribers: true, to: &backlog)
        #expect(first.tickets.count == 1 && first.tickets[0].postponed == .ownMessages)
        let second = self.submit([.delete(.delivery(session: 1, message: 2))], ticket: 3, to: &backlog)
        #expect(second.tickets.count == 1)
        let third = self.submit([.delete(.delivery(session: 1, message: 3))], ticket: 4, to: &backlog)
        #expect(third.tickets.count == 2 && third.tickets[1].number == 2)
        #expect(third.tickets.last?.postponed == .earlierMessages)
        var available: Int = 1000
        let released = backlog.release(available: &available, maySplit: false)
        let numbers: [UInt64]? = released?.tickets.map { $0.number }
        #expect(released?.entries.count == 1)
        #expect(numbers == [4])
        #expect(backlog.isEmpty)
    }

    @Test("a ticket that awaits subscribers is reported when its messages are written instead")
    func writtenBeforeSubscribers() {
        var backlog = StorageBacklog()
        self.submit([self.enqueue(1)], ticket: 7, awaitsSubscribers: true, to: &backlog)
        self.submit([self.enqueue(2)], ticket: 8, awaitsSubscribers: true, to: &backlog)
        var available: Int = SpaceEstimate.total(of: [self.enqueue(1)])
        let released = backlog.release(available: &available, maySplit: false)
        let awaited: [UInt64]? = released?.tickets.filter { $0.awaitsSubscribers }.map { $0.number }
        #expect(awaited == [7])
    }

    @Test("subscribers cannot replace the write of a transaction that changes a waiting retained message")
    func retainedWithSubscribers() {
        var backlog = StorageBacklog()
        self.submit([.put(.retained(Stored.Retained(topic: [1], record: [1], stamp: 1)))], to: &backlog)
        let newer = JournalEntry.put(.retained(Stored.Retained(topic: [1], record: [2], stamp: 2)))
        self.submit([newer, self.enqueue(1)], ticket: 2, awaitsSubscribers: true, to: &backlog)
        let rest = self.submit([.delete(.delivery(session: 1, message: 1))], ticket: 3, to: &backlog)
        #expect(rest.tickets.count == 1)
    }

    @Test("a transaction that exceeds the free disk space is split only if allowed, and is not acknowledged in part")
    func splitting() {
        var backlog = StorageBacklog()
        let receipt = JournalEntry.put(.receipt(Stored.Receipt(session: 2, packetID: 1)))
        self.submit([receipt, self.enqueue(1), self.enqueue(2)], to: &backlog)
        var available: Int = SpaceEstimate.total(of: [self.enqueue(1)])
        let whole = backlog.release(available: &available, maySplit: false)
        #expect(whole == nil)
        let part = backlog.release(available: &available, maySplit: true)
        #expect(part?.entries.count == 1)
        #expect(part?.tickets.count == 0)
        let waiting: [UInt64] = backlog.messages(of: 1, after: 0).map { $0.delivery.message }
        #expect(waiting == [2])
    }
}
