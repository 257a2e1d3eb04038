import NIOCore
import Testing

@testable import LocalBroker

@Suite("Pacing a backlog")
struct SendPacerTests {
    /// An endless backlog for a client that sends nothing, in steps of a millisecond.
    private struct Link {
        let roundTrip: Int
        var pacer = SendPacer()
        var written = 0
        /// The bytes that had crossed the link at each step.
        var crossed = [0]
        var pauseEnd = 0
        var measurements = 0

        /// - Returns: the bytes that crossed the link, and the most that were waiting for it.
        mutating func run(seconds: Int, bytesPerMillisecond: Int) -> (sent: Int, waiting: Int) {
            let before = self.crossed.last!
            var waiting = 0
            for step in self.crossed.count..<self.crossed.count + seconds * 1000 {
                self.crossed.append(min(self.written, self.crossed.last! + bytesPerMillisecond))
                guard step >= self.pauseEnd else { continue }
                self.pacer.endPause()
                self.pacer.onMeasured(
                    written: UInt64(self.written),
                    undelivered: self.written - self.crossed[max(0, step - self.roundTrip)],
                    now: .uptimeNanoseconds(0) + .hours(1) + .milliseconds(Int64(step))
                )
                self.measurements += 1
                self.written = max(self.written, Int(self.pacer.limit))
                self.pauseEnd = step + Int(self.pacer.beginPause()!.nanoseconds / 1_000_000)
                waiting = max(waiting, self.written - self.crossed[step])
            }
            return (self.crossed.last! - before, waiting)
        }
    }

    @Test("a link stays busy, with less than two seconds of data before a reply", arguments: [6, 1000], [1, 60, 300])
    func steady(speed: Int, roundTrip: Int) {
        var link = Link(roundTrip: roundTrip)
        let start = link.run(seconds: 15, bytesPerMillisecond: speed)
        let later = link.run(seconds: 20, bytesPerMillisecond: speed)
        #expect(max(start.waiting, later.waiting) < speed * 2000)
        #expect(later.sent >= speed * 19_000)
    }

    @Test("the window shrinks when the link becomes slower")
    func slower() {
        var link = Link(roundTrip: 20)
        _ = link.run(seconds: 10, bytesPerMillisecond: 100)
        _ = link.run(seconds: 20, bytesPerMillisecond: 6)
        let later = link.run(seconds: 10, bytesPerMillisecond: 6)
        #expect(later.sent == 60_000 && later.waiting < 12_000)
    }

    @Test("a dead link gets one window and is polled rarely")
    func dead() {
        var link = Link(roundTrip: 1)
        _ = link.run(seconds: 60, bytesPerMillisecond: 0)
        #expect(link.written == SendPacer.windowMin && link.measurements < 140)
    }
}
