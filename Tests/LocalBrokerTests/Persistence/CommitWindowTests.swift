import NIOCore
import TestSupport
import Testing

@testable import LocalBroker

/// Publishers and a writer in virtual time. Times are in microseconds.
private struct LoadModel {
    enum Pacing {
        /// Independent arrivals with this mean interval.
        case random(Int)
        case periodic(Int)
        /// Sends `window` messages, waits for their acknowledgements, and sends the next ones after a delay in this
        /// range.
        case waiting(ClosedRange<Int>, window: Int = 1)
    }

    struct Publisher {
        let pacing: Pacing
        var next: Int
        var pace = PublisherPace()
        var outstanding = 0

        init(_ pacing: Pacing, start: Int = 0) {
            self.pacing = pacing
            self.next = start
        }
    }

    struct Outcome {
        var commits = 0
        var waitingMessages = 0
        var longestHold = 0
    }

    var publishers: [Publisher]
    /// If set, a subscriber acknowledges deferred messages after this time.
    var subscriberRoundTrip: Int?
    var duration = 10_000_000

    func run(seed: UInt64, postponesWrites: Bool = true) -> Outcome {
        var random = SplitMix64(seed: seed)
        var publishers = self.publishers
        let reports = WaitingPublishers()
        var window = CommitWindow()
        var outcome = Outcome()
        var uncommitted: [Int] = []
        var releases: [(time: Int, publisher: Int)] = []
        var (diskFree, commitAt) = (0, Int.max)
        var sender = Self.earliest(of: publishers)
        while true {
            let time = min(publishers[sender].next, commitAt, releases.first?.time ?? .max)
            guard time < self.duration else { return outcome }
            let now = NIODeadline.uptimeNanoseconds(UInt64(time + 1_000_000) * 1000)
            if time == releases.first?.time {
                let index = releases.removeFirst().publisher
                publishers[index].outstanding -= 1
                publishers[index].pace.onAcknowledged(count: 1, now: now)
                guard case .waiting(let pause, _) = publishers[index].pacing else { continue }
                outcome.waitingMessages += 1
                if publishers[index].outstanding == 0 {
                    publishers[index].next = time + Int.random(in: pause, using: &random)
                    if publishers[index].next < publishers[sender].next { sender = index }
                }
            } else if time == commitAt {
                window.onCommit(now: now)
                diskFree = time + Int.random(in: 400...900, using: &random)
                releases += exchange(&uncommitted, with: []).map { (diskFree, $0) }
                outcome.commits += 1
                commitAt = .max
            } else {
                let wasReported = reports.isAny(now: now)
                let beginsCycle = publishers[sender].outstanding == 0
                if publishers[sender].pace.onArrival(beginsCycle: beginsCycle, isAnyReported: wasReported, now: now) {
                    reports.report(isLocal: true, now: now)
                }
                publishers[sender].outstanding += 1
                publishers[sender].next = Self.next(of: publishers[sender], after: time, using: &random)
                defer { sender = Self.earliest(of: publishers) }
                let isPrompt = wasReported || !postponesWrites
                if let roundTrip = self.subscriberRoundTrip, !isPrompt {
                    releases.append((time + roundTrip, sender))
                    continue
                }
                uncommitted.append(sender)
                if !isPrompt { window.onArrival() }
                let due = isPrompt ? time : max(time, Int(window.end?.uptimeNanoseconds ?? 0) / 1000 - 1_000_000)
                outcome.longestHold = max(outcome.longestHold, due - time)
                commitAt = min(commitAt, max(due, diskFree))
            }
            releases.sort { $0.time < $1.time }
        }
    }

    private static func earliest(of publishers: [Publisher]) -> Int {
        var (earliest, index) = (0, 1)
        // This loop is much faster than `min(by:)` in an unoptimized build.
        while index < publishers.count {
            if publishers[index].next < publishers[earliest].next { earliest = index }
            index += 1
        }
        return earliest
    }

    private static func next(of publisher: Publisher, after time: Int, using random: inout SplitMix64) -> Int {
        switch publisher.pacing {
        case .random(let mean):
            // A geometric distribution with small steps approximates a Poisson process.
            var steps = 1
            while random.next() % 8 != 0 { steps += 1 }
            return time + steps * mean / 8
        case .periodic(let interval):
            return time + interval
        case .waiting(_, let window):
            return publisher.outstanding < window ? time + 10 : .max
        }
    }

    /// The throughput of the waiting publishers, relative to a node that postpones nothing.
    func throughput(seed: UInt64 = 1) -> Double {
        Double(self.run(seed: seed).waitingMessages)
            / Double(self.run(seed: seed, postponesWrites: false).waitingMessages)
    }

    static func streams(count: Int, rate: Int, areRandom: Bool = false) -> [Publisher] {
        let interval = 1_000_000 * count / rate
        return (0..<count).map {
            Publisher(areRandom ? .random(interval) : .periodic(interval), start: interval * $0 / count)
        }
    }
}

@Suite("The commit window and waiting publishers")
struct CommitWindowTests {
    @Test(
        "messages from steady publishers are grouped into few commits, with a bounded delay",
        arguments: [1, 3, 10, 30],
        [(333, true), (1000, true), (500, false), (1000, false)]
    )
    func streams(count: Int, load: (rate: Int, areRandom: Bool)) {
        let publishers = LoadModel.streams(count: count, rate: load.rate, areRandom: load.areRandom)
        let outcome = LoadModel(publishers: publishers).run(seed: 1)
        #expect(outcome.commits < 10 * 150)
        #expect(outcome.longestHold <= 14_000)
    }

    @Test("a commit is never delayed for batching when messages arrive infrequently", arguments: [1, 20, 80])
    func infrequent(rate: Int) {
        let publishers = LoadModel.streams(count: 1, rate: rate, areRandom: true)
        #expect(LoadModel(publishers: publishers, duration: 30_000_000).run(seed: 1).longestHold == 0)
    }

    @Test(
        "publishers that wait for each acknowledgement keep 90% of their throughput when commits are batched",
        arguments: [(1, 200, 1), (4, 200, 1), (1, 2000, 1), (10, 2000, 1), (1, 200, 20), (1, 9000, 1), (1, 30_000, 1)]
    )
    func waiting(count: Int, pause: Int, window: Int) {
        let publisher = LoadModel.Publisher(.waiting(pause...pause * 3 / 2, window: window))
        let model = LoadModel(publishers: Array(repeating: publisher, count: count), duration: 5_000_000)
        #expect(model.throughput() > 0.9)
    }

    @Test(
        "a publisher that waits for each acknowledgement keeps half its throughput alongside steady publishers",
        arguments: [200, 2000, 4000, 6000, 9000, 12_000, 30_000],
        [1, 20]
    )
    func besideStreams(pause: Int, window: Int) {
        let publisher = LoadModel.Publisher(.waiting(pause...pause * 5 / 4, window: window), start: 1_000_000)
        let publishers = LoadModel.streams(count: 30, rate: 1000) + [publisher]
        #expect(LoadModel(publishers: publishers, duration: 4_000_000).throughput() > 0.5)
    }

    @Test("a publisher that waits for each acknowledgement keeps 85% of its throughput when steady publishers start")
    func streamsStartLater() {
        let streams = (0..<30).map { LoadModel.Publisher(.periodic(30_000), start: 1_000_000 + $0 * 1000) }
        let model = LoadModel(publishers: streams + [LoadModel.Publisher(.waiting(100...200))], duration: 4_000_000)
        #expect(model.throughput() > 0.85)
    }

    @Test(
        "a publisher that waits for each acknowledgement keeps 90% of its throughput despite a slow subscriber",
        arguments: [1, 20]
    )
    func slowSubscriber(window: Int) {
        let publishers = [LoadModel.Publisher(.waiting(100...200, window: window))]
        #expect(LoadModel(publishers: publishers, subscriberRoundTrip: 5000).throughput() > 0.9)
    }

    @Test(
        "commits are still batched if periodic publishers are mistaken for publishers that await acknowledgements",
        arguments: [(1, 125, 5000), (30, 1000, 18_000), (1, 1000, 5700)]
    )
    func falsePositive(count: Int, rate: Int, roundTrip: Int) {
        let publishers = LoadModel.streams(count: count, rate: rate)
        let outcome = LoadModel(publishers: publishers, subscriberRoundTrip: roundTrip, duration: 32_000_000).run(
            seed: 1
        )
        #expect(outcome.commits < 32 * rate / 15)
    }

    @Test("a node tells its peers once that a local publisher awaits acknowledgements, and never relays such reports")
    func announcements() {
        let reports = WaitingPublishers()
        var announced = NIODeadline.distantPast
        let start = NIODeadline.uptimeNanoseconds(1)
        reports.report(isLocal: false, now: start)
        #expect(reports.isAny(now: start))
        #expect(!reports.takeLocalReport(after: &announced, now: start))
        reports.report(isLocal: true, now: start)
        #expect(reports.takeLocalReport(after: &announced, now: start))
        #expect(!reports.takeLocalReport(after: &announced, now: start))
        #expect(!reports.isAny(now: start + WaitingPublishers.leaseTime))
    }
}
