import NIOCore
import Testing

@testable import LocalBroker

@Suite("Pacing a backlog")
struct SendPacerTests {
    /// A connection to a client that sends nothing, in steps of a millisecond. Speeds are in bytes per step.
    private struct Link {
        private static let start: NIODeadline = .uptimeNanoseconds(0)
        private static let segmentBytes: Int = 1448

        let roundTrip: Int
        /// The paced bytes that wait in the session's queue.
        var queued: Int = 1 << 40
        /// The round-trip time that the kernel reports, if it differs from `roundTrip`.
        var reportedRoundTrip: Int?
        var pacer: SendPacer = SendPacer(now: Self.start)
        var written: Int = 0
        /// The bytes that had crossed the link at each step.
        var crossed: [Int] = [0]
        /// The steps between the loss of a segment and its repair, during which TCP's acknowledgement stands still.
        var repair: Range<Int> = 0..<0
        var pauseEnd: Int?
        var measurements: Int = 0

        struct Outcome {
            /// The bytes that crossed the link.
            var sent: Int = 0
            var paced: Int = 0
            /// The peak number of bytes waiting for the link. `queued` is the peak for the session's queue.
            var waiting: Int = 0
            var queued: Int = 0
        }

        /// - Parameters:
        ///   - live: the speed at which paced messages are published.
        ///   - unpaced: the speed at which QoS 0 messages are published.
        mutating func run(seconds: Int, speed: Int, live: Int = 0, unpaced: Int = 0) -> Outcome {
            var outcome = Outcome()
            for _ in 0..<seconds * 1000 {
                let (written, crossed) = (self.written, self.crossed.last!)
                self.queued += live
                self.step(speed: speed)
                outcome.paced += self.written - written
                self.written += unpaced
                outcome.sent += self.crossed.last! - crossed
                outcome.waiting = max(outcome.waiting, self.written - self.crossed.last!)
                outcome.queued = max(outcome.queued, self.queued)
            }
            return outcome
        }

        mutating func step(speed: Int) {
            let step = self.crossed.count
            self.crossed.append(min(self.written, self.crossed.last! + speed))
            if let pauseEnd = self.pauseEnd {
                guard step >= pauseEnd else { return }
                self.pauseEnd = nil
                self.pacer.endPause()
            }
            if self.pacer.room < self.queued {
                self.pacer.onMeasured(
                    written: UInt64(self.written),
                    buffered: 0,
                    link: self.state(at: step),
                    now: Self.start + .milliseconds(Int64(step))
                )
                self.measurements += 1
            }
            let count = max(0, min(self.queued, self.pacer.room))
            self.pacer.onPaced(bytes: count)
            self.queued -= count
            self.written += count
            if self.queued > 0 { self.pauseEnd = step + Int(self.pacer.beginPause()!.nanoseconds / 1_000_000) }
        }

        private func state(at step: Int) -> SendPacer.LinkState {
            let reported = max(0, step - self.roundTrip)
            let acknowledged = self.crossed[self.repair.contains(reported) ? self.repair.lowerBound : reported]
            return SendPacer.LinkState(
                undelivered: self.written - acknowledged,
                outOfOrder: max(0, self.crossed[reported] - acknowledged - Self.segmentBytes),
                minimumRoundTrip: .milliseconds(Int64(self.reportedRoundTrip ?? self.roundTrip))
            )
        }
    }

    @Test(
        "a paced backlog keeps a client's link busy, but delays other packets by less than two seconds",
        arguments: [6, 1000],
        [1, 60, 300]
    )
    func steady(speed: Int, roundTrip: Int) {
        var link = Link(roundTrip: roundTrip)
        let start = link.run(seconds: 15, speed: speed)
        let later = link.run(seconds: 20, speed: speed)
        #expect(max(start.waiting, later.waiting) < speed * 2000)
        #expect(later.sent >= speed * 19_000)
    }

    @Test(
        "a paced backlog keeps a high-latency link busy, but delays other packets by under 2 s plus a round trip",
        arguments: [6, 1000],
        [600, 1200]
    )
    func slowAndDistant(speed: Int, roundTrip: Int) {
        var link = Link(roundTrip: roundTrip)
        let start = link.run(seconds: 15, speed: speed)
        let later = link.run(seconds: 20, speed: speed)
        #expect(max(start.waiting, later.waiting) < speed * (2000 + roundTrip))
        #expect(later.sent >= speed * 19_000)
    }

    @Test("the send pacer's window grows as fast as TCP's slow start", arguments: [20, 200, 600, 1200])
    func slowStart(roundTrip: Int) {
        var link = Link(roundTrip: roundTrip, queued: 2_000_000)
        // TCP starts with ten segments and doubles them, so it sends the last byte after seven round trips.
        for _ in 0..<9 * roundTrip { link.step(speed: 1_000_000) }
        #expect(link.queued == 0)
    }

    @Test("the send pacer's window shrinks when the client's link becomes slower")
    func slower() {
        var link = Link(roundTrip: 20)
        _ = link.run(seconds: 10, speed: 100)
        _ = link.run(seconds: 20, speed: 6)
        let later = link.run(seconds: 10, speed: 6)
        #expect(later.sent == 60_000 && later.waiting < 12_000)
    }

    @Test("the send pacer does not enlarge its window when TCP has repaired a loss", arguments: [800, 1600, 2400])
    func loss(repairTime: Int) {
        var link = Link(roundTrip: 20)
        _ = link.run(seconds: 15, speed: 6)
        // The offsets vary the time between the repair and the preceding poll.
        for offset in stride(from: 0, to: 500, by: 100) {
            let start = link.crossed.count + offset
            link.repair = start..<start + repairTime
            #expect(link.run(seconds: 8, speed: 6).waiting < 12_000)
        }
        #expect(link.run(seconds: 10, speed: 6).sent == 60_000)
    }

    @Test("the send pacer does not enlarge its window when its own backlog inflates the round-trip time")
    func ownDelay() {
        var link = Link(roundTrip: 20)
        _ = link.run(seconds: 10, speed: 6)
        link.reportedRoundTrip = 1500
        #expect(link.run(seconds: 10, speed: 6).waiting < 12_000)
    }

    @Test(
        "the send pacer does not hold back new QoS 1 or 2 messages while QoS 0 traffic overloads the client's link",
        arguments: [1, 25, 45],
        [30, 55, 200]
    )
    func live(speed: Int, unpaced: Int) {
        var link = Link(roundTrip: 20, queued: 0)
        #expect(link.run(seconds: 30, speed: 50, live: speed, unpaced: unpaced).queued == 0)
    }

    @Test("the send pacer gives a backlog at least half of the bandwidth when QoS 0 traffic overloads the link")
    func share() {
        var link = Link(roundTrip: 20)
        #expect(link.run(seconds: 30, speed: 50, unpaced: 60).paced >= 25 * 30_000)
    }

    @Test("a paced backlog delays other packets by under two seconds if QoS 0 traffic uses less than half of the link")
    func mixed() {
        var link = Link(roundTrip: 20)
        let outcome = link.run(seconds: 30, speed: 50, unpaced: 20)
        #expect(outcome.waiting < 50 * 2000 && outcome.sent >= 50 * 29_000)
    }

    @Test("the send pacer distinguishes a socket filled by QoS 0 traffic from one filled by a backlog")
    func composition() {
        var pacer = SendPacer(now: .uptimeNanoseconds(0))
        pacer.onPaced(bytes: 100)
        let link = SendPacer.LinkState(undelivered: 300_000, outOfOrder: 0, minimumRoundTrip: .zero)
        pacer.onMeasured(written: 300_000, buffered: 0, link: link, now: .uptimeNanoseconds(1))
        #expect(pacer.isMostlyUnpaced(written: 300_000, buffered: 0))
        pacer.onPaced(bytes: 300_000)
        #expect(!pacer.isMostlyUnpaced(written: 300_000, buffered: 300_000))
    }

    @Test("the send pacer measures a saturated client link only about twice a second")
    func polls() {
        var link = Link(roundTrip: 20)
        _ = link.run(seconds: 15, speed: 6)
        link.measurements = 0
        _ = link.run(seconds: 20, speed: 6)
        #expect(link.measurements <= 41)
    }

    @Test("if a client's link transmits nothing, the send pacer writes only its minimum window and rarely polls")
    func dead() {
        var link = Link(roundTrip: 1)
        _ = link.run(seconds: 60, speed: 0)
        #expect(link.written == SendPacer.windowMin && link.measurements < 180)
    }
}
