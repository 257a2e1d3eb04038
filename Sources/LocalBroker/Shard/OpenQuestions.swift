import NIOCore
import Synchronization

/// What the application has asked event loops and not heard yet. Safe on any thread.
///
/// A loop that is shut down runs nothing any more, so who asks one would wait for ever. When the broker stops, all who
/// wait get nil, and nobody is asked after that.
final class OpenQuestions: Sendable {
    private struct State {
        var isClosed = false
        var lastNumber: UInt64 = 0
        /// By number: each ends the wait without an answer.
        var open: [UInt64: @Sendable () -> Void] = [:]
    }

    private let state = Mutex(State())

    /// Whether the broker has been stopped.
    var isClosed: Bool { self.state.withLock(\.isClosed) }

    /// Waits for an answer.
    ///
    /// - Parameter post: has an event loop call `answer`. Must not call it itself.
    /// - Returns: nil if the broker has been stopped.
    func ask<Answer: Sendable>(
        _ post: (_ answer: @escaping @Sendable (Answer) -> Void) -> Void
    ) async -> Answer? {
        await withCheckedContinuation { (waiter: CheckedContinuation<Answer?, Never>) in
            let isClosed = self.state.withLock { state in
                guard !state.isClosed else { return true }
                state.lastNumber += 1
                let number = state.lastNumber
                state.open[number] = { waiter.resume(returning: nil) }
                // Under the lock: so the loops are there as long as anything is posted to them.
                post { answer in
                    if self.finish(number) { waiter.resume(returning: answer) }
                }
                return false
            }
            if isClosed { waiter.resume(returning: nil) }
        }
    }

    /// False if nobody waits for this answer any more.
    private func finish(_ number: UInt64) -> Bool {
        self.state.withLock { $0.open.removeValue(forKey: number) != nil }
    }

    /// The broker stops. The loops may be shut down afterwards.
    func close() {
        let open = self.state.withLock { state in
            state.isClosed = true
            defer { state.open = [:] }
            return state.open
        }
        for end in open.values { end() }
    }
}

extension Broker {
    /// Has a shard answer on its loop.
    ///
    /// - Returns: nil if the broker has been stopped.
    func ask<Answer: Sendable>(_ shard: Int, _ body: @escaping @Sendable (Shard) -> Answer) async -> Answer? {
        await self.shared.questions.ask { answer in
            self.shared.mailboxes[shard].post(.command { answer(body($0)) })
        }
    }
}
