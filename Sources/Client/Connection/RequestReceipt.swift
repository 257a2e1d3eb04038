import Synchronization

/// Lets one caller wait for a SUBACK or UNSUBACK. Thread-safe.
final class RequestReceipt: Sendable {
    private struct State {
        var waiter: CheckedContinuation<Result<Void, MQTTError>, Never>?
        /// Stored in case the result arrives before the caller waits.
        var result: Result<Void, MQTTError>?
    }

    private let state: Mutex<State> = Mutex(State())

    /// Runs a request on the client's event loop, and waits until it is settled or the task is cancelled.
    static func wait(
        _ mailbox: Mailbox,
        for request: @escaping @Sendable (ClientShell, RequestReceipt) -> Void
    ) async -> Result<Void, MQTTError> {
        let receipt = RequestReceipt()
        return await withTaskCancellationHandler {
            await withCheckedContinuation { continuation in
                receipt.begin(continuation)
                if !mailbox.post(.call { request($0, receipt) }) { receipt.settle(.failure(.ended)) }
            }
        } onCancel: {
            receipt.settle(.failure(.cancelled))
        }
    }

    private func begin(_ continuation: CheckedContinuation<Result<Void, MQTTError>, Never>) {
        let result = self.state.withLock { state in
            if state.result == nil { state.waiter = continuation }
            return state.result
        }
        if let result { continuation.resume(returning: result) }
    }

    func settle(_ result: Result<Void, MQTTError>) {
        let waiter = self.state.withLock { state in
            if state.result == nil { state.result = result }
            return state.waiter.take()
        }
        waiter?.resume(returning: result)
    }
}
