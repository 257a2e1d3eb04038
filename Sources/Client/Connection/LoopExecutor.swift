import NIOCore

/// Runs tasks on an event loop.
final class LoopExecutor: TaskExecutor {
    private let eventLoop: any EventLoop

    init(_ eventLoop: any EventLoop) {
        self.eventLoop = eventLoop
    }

    func enqueue(_ job: consuming ExecutorJob) {
        let job = UnownedJob(job)
        self.eventLoop.execute { job.runSynchronously(on: self.asUnownedTaskExecutor()) }
    }
}

extension MQTTClient {
    /// An executor for the client's event loop. A task that publishes or reads heavily and waits for nothing else needs
    /// half the CPU time there, because messages then do not cross threads.
    package var executor: any TaskExecutor { LoopExecutor(self.eventLoop) }
}
