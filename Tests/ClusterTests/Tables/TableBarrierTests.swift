import NIOCore
import Testing

@testable import Cluster
@testable import DunlinClusterCore

@Suite("Waiting for peers to acknowledge table changes")
struct TableBarrierTests {
    private let start = NIODeadline.uptimeNanoseconds(1_000_000_000)

    @Test("waits for subscription table changes end in order as peers acknowledge those changes")
    func acknowledged() {
        var barrier = TableBarrier<String>()
        barrier.add("a", sequence: 1, deadline: self.start + .milliseconds(100))
        barrier.add("b", sequence: 3, deadline: self.start + .milliseconds(100))
        #expect(barrier.release(acknowledged: 0, now: self.start) == [])
        #expect(barrier.release(acknowledged: 2, now: self.start) == ["a"])
        #expect(barrier.release(acknowledged: 3, now: self.start) == ["b"])
        #expect(barrier.isEmpty)
    }

    @Test("if a peer does not acknowledge a subscription table change, the wait for it ends at the deadline")
    func deadline() {
        var barrier = TableBarrier<String>()
        barrier.add("a", sequence: 9, deadline: self.start + .milliseconds(100))
        barrier.add("b", sequence: 9, deadline: self.start + .milliseconds(150))
        #expect(barrier.nextDeadline == self.start + .milliseconds(100))
        #expect(barrier.release(acknowledged: 0, now: self.start + .milliseconds(100)) == ["a"])
        #expect(barrier.release(acknowledged: 0, now: self.start + .milliseconds(149)) == [])
        #expect(barrier.release(acknowledged: 0, now: self.start + .milliseconds(150)) == ["b"])
    }

    @Test("the wait for peers to acknowledge a subscription table change ends at once if no peer is linked")
    func alone() {
        var barrier = TableBarrier<String>()
        barrier.add("a", sequence: 9, deadline: self.start + .milliseconds(100))
        #expect(barrier.release(acknowledged: .max, now: self.start) == ["a"])
    }
}
