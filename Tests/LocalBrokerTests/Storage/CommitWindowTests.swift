import NIOCore
import TestSupport
import Testing

@testable import LocalBroker

/// Publishers and a writer in virtual time. Times are in microseconds.
private struct LoadModel {
    /// The rate of independent arrivals, per second.
    var rate = 0.0
    /// Publishers that wait for an acknowledgement, and when they start.
    var publishers = 0
    var start = 0
    /// From the end of a commit to the publisher's next submission.
    var roundTrip = 100...300
    var changes = 2
    var duration = 8_000_000

    struct Outcome {
        var commits = 0
        var closedLoopMessages = 0
        var longestHold = 0
    }

    func run(seed: UInt64, usesWindow: Bool = true) -> Outcome {
        var random = SplitMix64(seed: seed)
        func gap() -> Int {
            guard self.rate > 0 else { return self.duration }
            // A geometric distribution with small steps approximates a Poisson process.
            var steps = 1.0
            while random.next() % 8 != 0 { steps += 1 }
            return Int(steps * 125_000 / self.rate)
        }
        var window = CommitWindow()
        var outcome = Outcome()
        var independent = gap()
        // In descending order.
        var returning = Array(repeating: self.start, count: self.publishers)
        var (waiting, diskFree, commitAt) = (0, 0, Int.max)
        while case let time = min(independent, returning.last ?? .max, commitAt), time < self.duration {
            let now = NIODeadline.uptimeNanoseconds(UInt64(time) * 1000)
            if time == commitAt {
                if usesWindow { window.onCommit(now: now) }
                diskFree = time + Int.random(in: 400...900, using: &random)
                for _ in 0..<waiting { returning.append(diskFree + Int.random(in: self.roundTrip, using: &random)) }
                returning.sort(by: >)
                outcome.commits += 1
                outcome.closedLoopMessages += waiting
                (waiting, commitAt) = (0, .max)
                continue
            }
            if time == independent {
                independent += gap()
            } else {
                returning.removeLast()
                waiting += 1
            }
            window.onArrival(now: now)
            window.onChanges(self.changes)
            let due = max(time, Int(window.end?.uptimeNanoseconds ?? 0) / 1000)
            outcome.longestHold = max(outcome.longestHold, due - time)
            commitAt = min(commitAt, max(due, diskFree))
        }
        return outcome
    }

    /// The throughput of the waiting publishers, relative to a writer without a window.
    func throughput(seed: UInt64) -> Double {
        Double(self.run(seed: seed).closedLoopMessages)
            / Double(self.run(seed: seed, usesWindow: false).closedLoopMessages)
    }
}

@Suite("The commit window")
struct CommitWindowTests {
    @Test("independent arrivals share commits", arguments: [333.0, 1000, 5000], [1, 2, 3] as [UInt64])
    func openLoop(rate: Double, seed: UInt64) {
        let outcome = LoadModel(rate: rate).run(seed: seed)
        #expect(outcome.commits < 8 * 150)
        #expect(outcome.longestHold <= 14_000)
    }

    @Test("infrequent messages never wait", arguments: [0.5, 20, 80])
    func infrequent(rate: Double) {
        #expect(LoadModel(rate: rate, duration: 30_000_000).run(seed: 1).longestHold == 0)
    }

    @Test("nothing waits at saturation")
    func saturation() {
        #expect(LoadModel(rate: 2000, changes: 100, duration: 2_000_000).run(seed: 1).longestHold == 0)
    }

    @Test(
        "publishers that wait for acknowledgements keep their throughput",
        arguments: [(1, 200), (4, 200), (1, 2000), (10, 2000), (30, 5000), (100, 5000), (30, 9000), (100, 30_000)]
    )
    func closedLoop(publishers: Int, roundTrip: Int) {
        let model = LoadModel(publishers: publishers, roundTrip: roundTrip...roundTrip * 3 / 2, duration: 5_000_000)
        #expect(model.throughput(seed: 1) > 0.94)
    }

    @Test("a waiting publisher is detected among independent arrivals", arguments: [1, 2, 3] as [UInt64])
    func mixed(seed: UInt64) {
        #expect(LoadModel(rate: 333, publishers: 1, start: 1_000_000).throughput(seed: seed) > 0.7)
    }
}
