package import NIOCore
import Synchronization

/// Runs the steps of long jobs on an event loop, with a pause in which the loop serves its sockets.
///
/// A loop reads its sockets only when no task is ready. If each job had its own timer, one job's pause would end during
/// another's step, and clients would wait until all jobs but one had finished. The jobs therefore share one pause.
package final class LoopJobScheduler: Sendable {
    static let pause = TimeAmount.microseconds(50)
    /// Bounds the wait for an idle loop, so that jobs also advance on a loop that always has tasks.
    private static let idleAttempts: Int = 16

    private struct State {
        var waiting: [(job: ObjectIdentifier, step: @Sendable () -> Void)] = []
        /// A turn is scheduled, or is running.
        var isArmed = false
    }

    private let loop: any EventLoop
    private let state = Mutex(State())

    package init(loop: any EventLoop) {
        self.loop = loop
    }

    /// Runs a step in the next turn, unless the job already has a step waiting. Safe on any thread.
    package func schedule(for job: AnyObject, _ step: @escaping @Sendable () -> Void) {
        let job = ObjectIdentifier(job)
        let wasArmed = self.state.withLock { state in
            if !state.waiting.contains(where: { $0.job == job }) { state.waiting.append((job, step)) }
            return exchange(&state.isArmed, with: true)
        }
        if !wasArmed { self.arm() }
    }

    private func arm() {
        self.loop.scheduleTask(in: Self.pause) { self.runTurn() }.futureResult.whenFailure { _ in
            // The loop is shutting down. Release the steps, because they retain their jobs, which may retain this
            // scheduler.
            self.state.withLock { $0.waiting = [] }
        }
    }

    private func runTurn() {
        for (_, step) in self.state.withLock({ exchange(&$0.waiting, with: []) }) { step() }
        let hasMore = self.state.withLock { state in
            state.isArmed = !state.waiting.isEmpty
            return state.isArmed
        }
        if hasMore { self.armWhenIdle(attempts: Self.idleAttempts) }
    }

    /// Starts the pause after the tasks that follow from a turn, which would otherwise consume all of it. These tasks
    /// can add further ones, so this waits until a task of its own runs without delay.
    private func armWhenIdle(attempts: Int) {
        let queuedAt = self.loop.now
        self.loop.execute {
            let isIdle = self.loop.now - queuedAt < Self.pause
            if isIdle || attempts == 1 { self.arm() } else { self.armWhenIdle(attempts: attempts - 1) }
        }
    }
}
