import Testing

@testable import LocalBroker

struct OlderJobTurnsTests {
    @Test func aTurnBeginsOnlyWhenTheMemberHasTakenWhatWasWaiting() {
        var turns = OlderJobTurns(sent: 100, waiting: 10)
        turns.review(sent: 109, room: 1000)
        #expect(!turns.isOpen)
        turns.review(sent: 110, room: 1000)
        #expect(turns.isOpen)
    }

    @Test(arguments: [(20, 1000, 20), (20, 3, 3), (5000, 9000, 512)])
    func aTurnAdmitsAsManyJobsAsTheMemberHasTaken(taken: UInt64, room: Int, expected: Int) {
        var turns = OlderJobTurns(sent: 0, waiting: 1)
        turns.review(sent: taken, room: room)
        var moved = 1
        while !turns.onMoved(sent: taken, waiting: moved), moved < 10_000 { moved += 1 }
        #expect(moved == expected)
        #expect(!turns.isOpen)
    }

    @Test func aNewConnectionCountsFromZero() {
        var turns = OlderJobTurns(sent: 1000, waiting: 2)
        turns.review(sent: 0, room: 10)
        turns.review(sent: 2, room: 10)
        #expect(turns.isOpen)
    }
}
