import Dispatch

/// Runs a task on a thread that may wait for the disk.
///
/// `SQLiteStorage` does its work directly on such a thread, which saves two thread hand-offs per call. Each task needs an
/// executor of its own, because a slow disk blocks everything on it.
package final class StorageExecutor: TaskExecutor {
    private static let key: DispatchSpecificKey<Bool> = DispatchSpecificKey()

    private let queue: DispatchQueue = DispatchQueue(label: "dunlin.storage")

    package init() {
        self.queue.setSpecific(key: Self.key, value: true)
    }

    /// Whether the caller runs on any storage executor, or has a thread of its own.
    static var isCurrent: Bool { BlockingTask.isCurrent || DispatchQueue.getSpecific(key: Self.key) == true }

    package func enqueue(_ job: consuming ExecutorJob) {
        let job: UnownedJob = UnownedJob(job)
        self.queue.async { job.runSynchronously(on: self.asUnownedTaskExecutor()) }
    }
}
