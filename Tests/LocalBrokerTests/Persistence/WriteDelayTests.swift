import NIOCore
import Testing

@testable import DunlinStorage
@testable import LocalBroker

@Suite("The write delay")
struct WriteDelayTests {
    private let start = NIODeadline.uptimeNanoseconds(0)
    private let delivered = JournalEntry.delete(.delivery(session: 1, message: 1))

    @Test("the delay before a storage write is measured from the first pending change, not from the latest")
    func due() {
        var delay = WriteDelay(milliseconds: 100)
        let waits = [0, 99, 100].map { delay.admits([self.delivered], now: self.start + .milliseconds($0)) }
        #expect(waits == [true, true, false])
        delay.reset()
        #expect(delay.admits([self.delivered], now: self.start + .milliseconds(100)) == true)
    }

    @Test("a session change, a large change or a large number of changes is written to storage without delay")
    func atOnce() {
        let large = Stored.Retained(topic: [1], record: Array(repeating: 0, count: WriteDelay.bytesMax), stamp: 1)
        for entries in [
            [.deleteSession(1)], [.put(.retained(large))], Array(repeating: self.delivered, count: WriteDelay.countMax),
        ] {
            var delay = WriteDelay(milliseconds: 100)
            #expect(delay.admits(entries, now: self.start) == false)
        }
    }
}
