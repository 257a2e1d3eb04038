import Testing

@testable import LocalBroker

struct OlderJobTurnsTests {
    @Test("a share group member takes over offline members' messages only after its own backlog has been sent")
    func aTurnBeginsOnlyWhenTheMemberHasTakenWhatWasWaiting() {
        var turns = OlderJobTurns(sent: 100, waiting: 10)
        turns.review(sent: 109, room: 1000)
        #expect(!turns.isOpen)
        turns.review(sent: 110, room: 1000)
        #expect(turns.isOpen)
    }

    @Test(
        "a busy share group member takes over as many messages from offline members as it has received, up to 512",
        arguments: [(20, 1000, 20), (20, 3, 3), (5000, 9000, 512)]
    )
    func aTurnAdmitsAsManyJobsAsTheMemberHasTaken(taken: UInt64, room: Int, expected: Int) {
        var turns = OlderJobTurns(sent: 0, waiting: 1)
        turns.review(sent: taken, room: room)
        var moved = 1
        while !turns.onMoved(sent: taken, waiting: moved), moved < 10_000 { moved += 1 }
        #expect(moved == expected)
        #expect(!turns.isOpen)
    }

    @Test("a share group member still takes over offline members' messages after it reconnects")
    func aNewConnectionCountsFromZero() {
        var turns = OlderJobTurns(sent: 1000, waiting: 2)
        turns.review(sent: 0, room: 10)
        turns.review(sent: 2, room: 10)
        #expect(turns.isOpen)
    }
}
