import NIOCore
import NIOEmbedded
import Testing

@testable import Cluster
@testable import DunlinClusterCore

/// Each job returns the shard that ran it.
@Suite("The jobs of one connection")
struct OrderedJobsTests {
    private func results(_ jobs: OrderedJobs<Int>) -> [Int] { Array(AnyIterator(jobs.next)) }

    @Test("a node with a single event loop creates no link workers")
    func oneLoop() {
        #expect(LinkWorkers(loops: [EmbeddedEventLoop()], broker: nil, limits: OffloadLimits()) == nil)
    }

    @Test("the results of offloaded link jobs become available in submission order, once the oldest job has finished")
    func order() throws {
        try ManualWorkers.with { manual in
            var wakeUps = 0
            let jobs = OrderedJobs<Int>(workers: manual.workers) { wakeUps += 1 }
            for _ in 0..<3 { jobs.submit(bytes: 1) { $0.shard } }
            jobs.append(9, bytes: 1)
            manual.finish(on: 3)
            manual.finish(on: 2)
            #expect(self.results(jobs).isEmpty && wakeUps == 0)
            manual.finish(on: 1)
            #expect(self.results(jobs) == [1, 2, 3, 9])
            #expect(wakeUps == 1 && jobs.isEmpty)
            #expect(manual.workers.offloadedCount == 3)
        }
    }

    @Test(
        "a finished link job counts against the limit on pending jobs until its result is collected",
        arguments: [(0, 64), (262_144, 4)]
    )
    func window(bytes: Int, count: Int) throws {
        try ManualWorkers.with { manual in
            let jobs = OrderedJobs<Int>(workers: manual.workers) {}
            for _ in 0..<count {
                #expect(!jobs.isFull)
                jobs.submit(bytes: bytes) { $0.shard }
            }
            manual.finishAll()
            #expect(jobs.isFull)
            #expect(jobs.next() == 1)
            #expect(!jobs.isFull)
        }
    }

    @Test(
        "the link loop runs the offloaded jobs of a stalled worker loop itself, and ignores the worker's late results"
    )
    func stalledLoop() throws {
        try ManualWorkers.with { manual in
            var wakeUps = 0
            let jobs = OrderedJobs<Int>(workers: manual.workers) { wakeUps += 1 }
            for _ in 0..<3 { jobs.submit(bytes: 1) { $0.shard } }
            manual.finish(on: 2)
            manual.wait(periods: 1)
            #expect(self.results(jobs) == [0, 2])
            manual.wait(periods: 1)
            #expect(self.results(jobs) == [0])
            jobs.append(9, bytes: 1)
            manual.finishAll()
            #expect(self.results(jobs) == [9])
            #expect(wakeUps == 2)
        }
    }

    @Test("when a link stops offloading, the results of all pending jobs are available at once and in order")
    func ending() throws {
        try ManualWorkers.with { manual in
            let jobs = OrderedJobs<Int>(workers: manual.workers) { Issue.record("unexpected wake-up") }
            for _ in 0..<2 { jobs.submit(bytes: 1) { $0.shard } }
            manual.finish(on: 2)
            jobs.stopOffloading()
            jobs.submit(bytes: 1) { $0.shard }
            #expect(self.results(jobs) == [0, 2, 0])
        }
    }

    @Test("after a link connection closes, its offloaded jobs trigger no callback and free their worker loops")
    func closed() throws {
        try ManualWorkers.with { manual in
            for round in 1...2 {
                do {
                    let jobs = OrderedJobs<Int>(workers: manual.workers) { Issue.record("unexpected wake-up") }
                    for _ in 0..<40 { jobs.submit(bytes: 1) { $0.shard } }
                }
                manual.finishAll()
                let expected: Int = round * 3 * WorkerRotation.jobsMax
                #expect(Int(manual.workers.offloadedCount) == expected)
            }
        }
    }
}
