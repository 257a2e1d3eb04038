import Support
import Synchronization

/// Work that a broker repeats until it stops.
///
/// Unlike an event loop's repeated task, it can be awaited. That matters because work that is still running when the
/// event loops shut down would submit tasks to stopped loops.
final class PeriodicWork: Sendable {
    private let tasks = Mutex<[(task: Task<Void, Never>, mayHang: Bool)]>([])
    private let timers: Mutex<[AlignedTimer]> = Mutex([])

    /// Keeps the timer running until `stop`, which does not wait for its work.
    func add(_ timer: AlignedTimer) {
        self.timers.withLock { $0.append(timer) }
    }

    /// Calls `body` after each interval. The next interval begins when `body` has returned.
    ///
    /// - Parameter mayHang: whether `body` may take long, as reading a file may. Then `stop` does not wait for it.
    func add(every interval: Duration, mayHang: Bool = false, _ body: @escaping @Sendable () async -> Void) {
        let task = Task {
            // The sleep fails only when `stop` cancels the task.
            while (try? await Task.sleep(for: interval)) != nil { await body() }
        }
        self.tasks.withLock { $0.append((task, mayHang)) }
    }

    /// Cancels all work and waits for it to finish, except for work that may hang.
    func stop() async {
        for timer in self.timers.withLock({ exchange(&$0, with: []) }) { timer.cancel() }
        let tasks = self.tasks.withLock { tasks in
            defer { tasks = [] }
            return tasks
        }
        for (task, _) in tasks { task.cancel() }
        for (task, mayHang) in tasks where !mayHang { await task.value }
    }
}
