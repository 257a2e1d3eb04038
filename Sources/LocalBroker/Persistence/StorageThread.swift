import NIOCore
import NIOPosix

/// One thread for the storage writer's task, its timer and its disk IO, so that a commit needs only one wake-up.
///
/// The thread is an event loop without channels, so blocking it delays nothing else.
final class StorageThread: TaskExecutor {
    private let group: MultiThreadedEventLoopGroup
    private let loop: any EventLoop

    private init() {
        self.group = MultiThreadedEventLoopGroup(numberOfThreads: 1)
        self.loop = self.group.next()
    }

    /// Runs `body` on a new thread, which ends afterwards.
    static func run(_ body: @escaping @Sendable (any EventLoop) async -> Void) async {
        let thread: StorageThread = StorageThread()
        await BlockingTask.run(on: thread) { await body(thread.loop) }
        // The work is done, so a failure only leaves an idle thread.
        try? await thread.group.shutdownGracefully()
    }

    func enqueue(_ job: consuming ExecutorJob) {
        let job: UnownedJob = UnownedJob(job)
        self.loop.execute { job.runSynchronously(on: self.asUnownedTaskExecutor()) }
    }
}
