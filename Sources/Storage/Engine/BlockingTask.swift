/// Marks a task that has a thread of its own, so that `SQLiteStorage` can wait for the disk on that thread.
package enum BlockingTask {
    private static let isMarked: TaskLocal<Bool> = TaskLocal(wrappedValue: false)

    static var isCurrent: Bool { Self.isMarked.get() }

    /// Runs `body` as a task that is marked as having its own thread. `body` must not start other tasks that use a
    /// storage, because they would inherit the mark.
    package static func run(on executor: any TaskExecutor, _ body: @escaping @Sendable () async -> Void) async {
        await Self.start(on: executor, body).value
    }

    private static func start(
        on executor: any TaskExecutor,
        _ body: @escaping @Sendable () async -> Void
    ) -> Task<Void, Never> {
        Self.isMarked.withValue(true) { Task(executorPreference: executor) { await body() } }
    }
}
