import NIOCore
import Testing

@testable import DunlinClusterCore

@Suite("When link work goes to other loops")
struct OffloadPolicyTests {
    private let limits = OffloadLimits()

    private func segments(_ writes: [(bytes: Int, milliseconds: Int)]) -> [Bool] {
        var policy = SegmentPolicy(self.limits)
        return writes.map { write in
            policy.isSegment(bytes: write.bytes, now: .uptimeNanoseconds(UInt64(write.milliseconds) * 1_000_000))
        }
    }

    @Test("small link writes are never compressed on a worker loop, and do not count towards the offloading threshold")
    func smallWrites() {
        let small = self.limits.segmentBytesMin - 1
        #expect(!self.segments(Array(repeating: (small, 0), count: 1_000) + [(small + 1, 0)]).contains(true))
        #expect(self.segments([(self.limits.busyBytes, 0), (small, 0), (small + 1, 0)]) == [true, false, true])
    }

    @Test("once a link's traffic reaches the threshold in one period, compression is offloaded through the next period")
    func busy() {
        let half = self.limits.busyBytes / 2
        let large = self.limits.segmentBytesMin
        #expect(self.segments([(half, 0), (half, 100), (half, 200)]) == [false, false, false])
        #expect(self.segments([(half, 0), (half, 99), (large, 199), (large, 200)]) == [false, true, true, false])
    }

    @Test(
        "a link's offloaded jobs are spread equally over the other event loops, and the link loop runs fewer of them",
        arguments: [2, 4, 8]
    )
    func shares(loops: Int) {
        var rotation = WorkerRotation(loops: loops)
        var counts = Array(repeating: 0, count: loops)
        let cycle: Int = loops * (loops - 1) + 1
        for _ in 0..<3 * cycle {
            let loop = rotation.next()
            counts[loop] += 1
            if loop != 0 { rotation.onFinished(on: loop) }
        }
        #expect(counts[0] == 3)
        #expect(Set(counts.dropFirst()) == [3 * loops])
    }

    @Test("an event loop with too many unfinished link jobs is given no further job until it has finished a job")
    func stalledLoops() {
        var rotation = WorkerRotation(loops: 3)
        let first: [Int] = (0..<100).map { _ in rotation.next() }
        for loop in 1...2 { #expect(first.filter { $0 == loop }.count == WorkerRotation.jobsMax) }
        rotation.onFinished(on: 2)
        let later: [Int] = (0..<100).map { _ in rotation.next() }
        #expect(later.filter { $0 != 0 } == [2])
    }

    @Test(
        "parallel topic matching backs off while its results are outdated, and resumes after an up-to-date result"
    )
    func backoff() {
        var backoff = MatchBackoff()
        func skips(isCurrent: Bool) -> Int {
            backoff.onResult(isCurrent: isCurrent)
            return (0..<100).filter { _ in !backoff.shouldTry() }.count
        }
        for count in 0..<40 { #expect(skips(isCurrent: false) == min(count, MatchBackoff.skipsMax)) }
        #expect(skips(isCurrent: true) == 0)
        #expect(skips(isCurrent: false) == 0)
    }
}
