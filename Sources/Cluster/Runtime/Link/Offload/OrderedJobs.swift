import DequeModule
import DunlinClusterCore
import NIOCore

/// Runs one connection's jobs in parallel, and returns their results in the order of submission.
///
/// Owned by the link loop.
final class OrderedJobs<Output: Sendable> {
    typealias Job = @Sendable (LinkWorker) -> Output

    private enum State {
        case running(Job)
        case finished(Output)
    }

    /// The minimum size that an entry counts towards `LinkWorkers.windowBytes`, because a few bytes can keep a large
    /// buffer alive.
    private static var entryBytesMin: Int { 16 << 10 }

    private let workers: LinkWorkers
    private let onReady: () -> Void
    private var entries: Deque<(state: State, bytes: Int)> = []
    /// The number of the first entry. Entries are numbered in order.
    private var firstNumber: UInt64 = 0
    private var bytes: Int = 0
    private var isTimerArmed: Bool = false
    private var usesOtherLoops: Bool = true

    /// - Parameter onReady: called when a result that `next` was waiting for has arrived. It is never called
    ///   synchronously from a method of this object.
    init(workers: LinkWorkers, onReady: @escaping () -> Void) {
        self.workers = workers
        self.onReady = onReady
    }

    var isEmpty: Bool { self.entries.isEmpty }
    /// Whether the caller should stop submitting.
    var isFull: Bool { self.bytes >= self.workers.windowBytes }

    func submit(bytes: Int, _ job: @escaping Job) {
        let number: UInt64 = self.nextNumber
        guard self.usesOtherLoops, self.workers.start(job, done: { [weak self] in self?.onFinished(number, $0) }) else {
            return self.append(job(self.workers.local), bytes: bytes)
        }
        self.add(.running(job), bytes: bytes)
        self.armTimer()
    }

    /// Queues a result that needed no job.
    func append(_ output: Output, bytes: Int) {
        self.add(.finished(output), bytes: bytes)
    }

    /// The oldest result; nil if there is none, or its job is still running.
    func next() -> Output? {
        guard let first = self.entries.first, case .finished(let output) = first.state else { return nil }
        self.entries.removeFirst()
        self.firstNumber += 1
        self.bytes -= first.bytes
        return output
    }

    /// Does all running and later jobs on this loop, because the connection is ending.
    func stopOffloading() {
        self.usesOtherLoops = false
        self.takeBack(before: self.nextNumber)
    }

    private var nextNumber: UInt64 { self.firstNumber + UInt64(self.entries.count) }

    private func add(_ state: State, bytes: Int) {
        let counted: Int = max(bytes, Self.entryBytesMin)
        self.entries.append((state, counted))
        self.bytes += counted
    }

    private func onFinished(_ number: UInt64, _ output: Output) {
        guard number >= self.firstNumber else { return }
        self.entries[Int(number - self.firstNumber)].state = .finished(output)
        if number == self.firstNumber { self.onReady() }
    }

    private func takeBack(before number: UInt64) {
        for index in self.entries.indices where self.firstNumber + UInt64(index) < number {
            guard case .running(let job) = self.entries[index].state else { continue }
            self.entries[index].state = .finished(job(self.workers.local))
        }
    }

    /// Schedules overdue jobs to run on this loop. A stalled loop must not block the connection, which also carries
    /// heartbeats and other shards' messages.
    private func armTimer() {
        guard !exchange(&self.isTimerArmed, with: true) else { return }
        let number: UInt64 = self.nextNumber
        self.workers.loop.assumeIsolated().scheduleTask(in: self.workers.limits.timeout) { [weak self] in
            guard let self else { return }
            self.isTimerArmed = false
            if self.nextNumber > number { self.armTimer() }
            guard self.firstNumber < number else { return }
            self.takeBack(before: number)
            self.onReady()
        }
    }
}

@available(*, unavailable)
extension OrderedJobs: Sendable {}
