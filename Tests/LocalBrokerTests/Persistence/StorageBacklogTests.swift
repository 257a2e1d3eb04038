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
        to backlog: inout StorageBacklog
    ) -> StorageSubmission {
        var submission = StorageSubmission(entries: entries, tickets: [StorageWriter.Ticket(shard: 0, number: ticket)])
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
