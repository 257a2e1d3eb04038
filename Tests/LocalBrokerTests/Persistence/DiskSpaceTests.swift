import Testing

@testable import DunlinStorage
@testable import LocalBroker

@Suite("Disk space limits")
struct DiskSpaceTests {
    private static let mebibyte: Int = 1 << 20

    /// A volume of 64 MiB with a complete reserve. Arguments are in MiB.
    private func space(free: Int, reusable: Int = 0, wal: Int = 2) -> DiskSpace {
        var space = DiskSpace(total: 64 * Self.mebibyte, free: free * Self.mebibyte)
        space.database = 20 * Self.mebibyte
        space.databaseFile = space.database
        space.reusable = reusable * Self.mebibyte
        space.walFile = wal * Self.mebibyte
        space.reserveFile = space.reserve
        return space
    }

    @Test("messages may use the database's free pages, but not the reserved disk space")
    func writable() {
        #expect(self.space(free: 2).writable == 0)
        #expect(self.space(free: 3).writable == Self.mebibyte)
        #expect(self.space(free: 0, reusable: 3).writable == Self.mebibyte)
        #expect(self.space(free: 0, reusable: 10, wal: 30).writable == 0)
    }

    @Test("on low disk space, replicas are discarded and a mostly empty database shrinks before messages are refused")
    func replicas() {
        #expect(self.space(free: 7).isTooLowForReplicas)
        #expect(self.space(free: 7).writable > 0)
        #expect(self.space(free: 7, reusable: 19).shouldVacuum)
        #expect(!self.space(free: 7, reusable: 10).shouldVacuum)
        #expect(!self.space(free: 30, reusable: 19).shouldVacuum)
    }

    @Test("disk space that is reserved for submitted messages is released only by a measurement after their write")
    func credit() {
        var budget = SpaceBudget()
        budget.onMeasured(self.space(free: 4), now: .now)
        budget.onSubmitted(bytes: Self.mebibyte)
        #expect(budget.credit == 0)
        budget.onTaken(submitted: Self.mebibyte, accepted: Self.mebibyte, hasBacklog: false)
        budget.onWritten()
        #expect(budget.credit == 0)
        budget.onMeasured(self.space(free: 4), now: .now)
        #expect(budget.credit == Self.mebibyte)
    }

    @Test(
        "after refusing a message for lack of space, storage stays full until that message would fit or 60 s pass",
        arguments: [false, true]
    )
    func refusal(expires: Bool) {
        let now = ContinuousClock.now
        var budget = SpaceBudget()
        budget.onRefused(bytes: 2 * Self.mebibyte, now: now)
        budget.onMeasured(self.space(free: 4), now: now)
        #expect(budget.isFull)
        budget.onMeasured(self.space(free: expires ? 4 : 10), now: expires ? now + .seconds(60) : now)
        #expect(!budget.isFull)
    }

    @Test("when deletions are written separately on a full disk, a delivery is deleted before its message")
    func deletionOrder() {
        let message = StorageChange.delete(.message(1))
        let delivery = StorageChange.delete(.delivery(session: 1, message: 1))
        let will = StorageChange.delete(.will(session: 1))
        let (deletions, others) = DiskReserve.separateDeletions([message, will, delivery])
        #expect(deletions == [delivery, message])
        #expect(others == [will])
    }
}
