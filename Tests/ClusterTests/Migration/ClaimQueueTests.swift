import NIOCore
import Testing

@testable import Cluster
@testable import DunlinClusterCore

@Suite("Claims that wait for their turn")
struct ClaimQueueTests {
    private let now = NIODeadline.uptimeNanoseconds(1_000_000_000)

    /// Returns a queue in which claims 1 and 2 for sessions on `a` are in progress, and 3 to 6 are waiting.
    private func queue() -> ClaimQueue<UInt64> {
        var queue = ClaimQueue<UInt64>(runningMax: 2, stallMax: .seconds(10))
        for number in 1...6 as ClosedRange<UInt64> where !queue.holds(number, of: "c\(number)", source: "a") {
            queue.onStarted(number, source: "a", now: self.now)
        }
        return queue
    }

    /// Finishes a claim, and returns the claims that start as a result.
    private func finish(
        _ number: UInt64,
        in queue: inout ClaimQueue<UInt64>,
        hasSession: Bool = true,
        after seconds: Int64 = 0
    ) -> [UInt64] {
        let now = self.now + .seconds(seconds)
        guard let source = queue.onFinished(number, hasSession: hasSession, now: now) else { return [] }
        var started: [UInt64] = []
        while let next = queue.next(source: source, now: now) {
            queue.onStarted(next, source: source, now: now)
            started.append(next)
        }
        return started
    }

    @Test("each time a session claim finishes, even slowly, the oldest queued claim is sent")
    func order() {
        var queue = self.queue()
        let started = (1...6).map { self.finish(UInt64($0), in: &queue, after: Int64(20 * $0)) }
        #expect(started == [[3], [4], [5], [6], [], []])
        #expect(queue.isEmpty)
    }

    @Test("a new session claim queues behind earlier claims to the same node, but not behind claims to another node")
    func newClients() {
        var queue = self.queue()
        _ = queue.onFinished(1, hasSession: true, now: self.now)
        let areHeld = [queue.holds(7, of: "c7", source: "a"), queue.holds(8, of: "c8", source: "b")]
        #expect(areHeld == [true, false])
    }

    @Test("a claim that is removed from the queue is not started later")
    func taken() {
        var queue = self.queue()
        let taken = [queue.take("c3"), queue.take("c3"), queue["c3"], queue["c4"]]
        #expect(taken == [3, nil, nil, 4])
        #expect(self.finish(1, in: &queue) == [4])
    }

    @Test("all queued session claims are sent at once if no claim has returned a session for a long time")
    func stall() {
        var queue = self.queue()
        #expect(self.finish(1, in: &queue, hasSession: false, after: 5) == [3])
        #expect(self.finish(2, in: &queue, hasSession: false, after: 10) == [4, 5, 6])
    }
}
