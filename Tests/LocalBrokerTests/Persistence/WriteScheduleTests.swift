import NIOCore
import Testing

@testable import DunlinStorage
@testable import LocalBroker

@Suite("The write schedule")
struct WriteScheduleTests {
    private func time(_ milliseconds: UInt64) -> NIODeadline { .uptimeNanoseconds(milliseconds * 1_000_000) }

    private func changes(_ urgency: WriteUrgency, count: Int = 1) -> [StorageSubmission] {
        let entry = JournalEntry.delete(.delivery(session: 1, message: 1))
        return [StorageSubmission(entries: Array(repeating: entry, count: count), urgency: urgency)]
    }

    @Test(
        "low-priority storage changes are written 200 ms after the first one, or sooner with a higher-priority change"
    )
    func lazyChanges() {
        var schedule = WriteSchedule()
        #expect(schedule.add(self.changes(.lazy), now: self.time(1)) == self.time(201))
        #expect(schedule.add(self.changes(.lazy), now: self.time(2)) == nil)
        #expect(!schedule.isDue(now: self.time(200)))
        #expect(schedule.add(self.changes(.batched), now: self.time(3)) == .distantPast)
        let taken = schedule.take(now: self.time(3))
        #expect(taken.map(\.urgency) == [.lazy, .lazy, .batched])
        #expect(schedule.nextCheck(now: self.time(3)) == nil)
    }

    @Test("background storage changes have the longest write deadline, and any earlier write includes them")
    func backgroundChanges() {
        var schedule = WriteSchedule()
        #expect(schedule.add(self.changes(.background), now: self.time(1)) == self.time(901))
        #expect(schedule.add(self.changes(.background), now: self.time(2)) == nil)
        #expect(schedule.add(self.changes(.lazy), now: self.time(3)) == self.time(203))
        #expect(schedule.take(now: self.time(203)).count == 3)
    }

    @Test("low-priority storage changes are written at once if too many are pending or postponing writes is disabled")
    func limits() {
        var schedule = WriteSchedule()
        #expect(schedule.add(self.changes(.lazy, count: WriteDelay.countMax), now: self.time(1)) == .distantPast)
        schedule = WriteSchedule(postponesWrites: false)
        #expect(schedule.add(self.changes(.lazy), now: self.time(1)) == .distantPast)
    }

    @Test("while the storage writer waits to batch more changes, only an urgent submission wakes it early")
    func window() {
        var schedule = WriteSchedule()
        for milliseconds in 0...250 as ClosedRange<UInt64> {
            _ = schedule.add(self.changes(.batched), now: self.time(milliseconds))
            _ = schedule.take(now: self.time(milliseconds))
        }
        #expect(schedule.nextCheck(now: self.time(250)) == self.time(264))
        #expect(schedule.nextCheck(now: self.time(264)) == nil)
        #expect(schedule.add(self.changes(.batched), now: self.time(251)) == self.time(264))
        #expect(schedule.add(self.changes(.batched), now: self.time(252)) == nil)
        #expect(schedule.add(self.changes(.immediate), now: self.time(253)) == .distantPast)
    }
}
