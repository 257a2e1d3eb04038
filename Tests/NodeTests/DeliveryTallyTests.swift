import Testing

@testable import node

struct DeliveryTallyTests {
    private func tally(acknowledged: Int, received: [Int]) -> DeliveryTally {
        var tally = DeliveryTally()
        for _ in 0..<acknowledged { tally.onAcknowledged() }
        for number in received { tally.onReceived(number) }
        return tally
    }

    @Test func `a skipped message counts as lost, and a queued one does not`() {
        let tally = self.tally(acknowledged: 6, received: [1, 4])
        #expect((tally.acknowledged, tally.received, tally.lost) == (6, 2, 2))
    }

    @Test func `a message that arrives late no longer counts as lost`() {
        let tally = self.tally(acknowledged: 3, received: [1, 3, 2])
        #expect((tally.received, tally.lost) == (3, 0))
    }

    @Test func `a message that arrives before its acknowledgement is counted`() {
        #expect(self.tally(acknowledged: 0, received: [1]).received == 1)
    }

    @Test func `duplicates and numbers that were never published are ignored`() {
        let tally = self.tally(acknowledged: 2, received: [1, 1, 2, 1, 0, -1, .max])
        #expect((tally.received, tally.lost) == (2, 0))
    }
}
