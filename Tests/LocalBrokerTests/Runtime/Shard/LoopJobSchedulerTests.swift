import NIOCore
import NIOEmbedded
import NIOPosix
import Synchronization
import Testing

@testable import LocalBroker

@Suite("Long jobs on an event loop")
struct LoopJobSchedulerTests {
    private final class Job: Sendable {
        private let times = Mutex<[NIODeadline]>([])

        /// The times at which the job's steps ran, in microseconds.
        var steps: [UInt64] { self.times.withLock { $0.map { $0.uptimeNanoseconds / 1_000 } } }

        func run(steps: Int, _ scheduler: LoopJobScheduler, _ loop: any EventLoop) {
            scheduler.schedule(for: self) {
                self.times.withLock { $0.append(loop.now) }
                if steps > 1 { self.run(steps: steps - 1, scheduler, loop) }
            }
        }
    }

    @Test("a background job that is added during another job's pause waits until that pause ends")
    func sharedPause() {
        let loop = EmbeddedEventLoop()
        let scheduler = LoopJobScheduler(loop: loop)
        let (first, second) = (Job(), Job())
        first.run(steps: 3, scheduler, loop)
        loop.advanceTime(by: .microseconds(20))
        second.run(steps: 2, scheduler, loop)
        loop.advanceTime(by: .milliseconds(1))
        #expect(first.steps == [50, 100, 150])
        #expect(second.steps == [50, 100])
    }

    /// Runs a chain of tasks, each of which takes longer than a pause and then adds the next.
    private static func work(tasks: Int, on loop: any EventLoop, end: EventLoopPromise<NIODeadline>) {
        loop.execute {
            let deadline = loop.now + LoopJobScheduler.pause * 4
            while loop.now < deadline {}
            if tasks > 1 { Self.work(tasks: tasks - 1, on: loop, end: end) } else { end.succeed(deadline) }
        }
    }

    @Test(
        "the pause between background job steps starts only after the tasks that follow from a step have run",
        arguments: [1, 5]
    )
    func pauseAfterOtherTasks(tasks: Int) async throws {
        let loop = MultiThreadedEventLoopGroup.singleton.next()
        let scheduler = LoopJobScheduler(loop: loop)
        let job = Job()
        let taskEnd = loop.makePromise(of: NIODeadline.self)
        let nextTurn = loop.makePromise(of: NIODeadline.self)
        scheduler.schedule(for: job) {
            Self.work(tasks: tasks, on: loop, end: taskEnd)
            scheduler.schedule(for: job) { nextTurn.succeed(loop.now) }
        }
        let end = try await taskEnd.futureResult.get()
        #expect(try await nextTurn.futureResult.get() >= end + LoopJobScheduler.pause)
    }

    @Test("a background job that is scheduled several times before it runs is run only once")
    func once() {
        let loop = EmbeddedEventLoop()
        let scheduler = LoopJobScheduler(loop: loop)
        let job = Job()
        for _ in 0..<2 {
            for _ in 0..<3 { job.run(steps: 1, scheduler, loop) }
            loop.advanceTime(by: .milliseconds(1))
        }
        #expect(job.steps == [50, 1_050])
    }
}
