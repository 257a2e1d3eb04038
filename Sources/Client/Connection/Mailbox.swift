import NIOCore
import Protocol
import Synchronization

/// Passes requests from other threads to the client's event loop, which is woken once per batch.
final class Mailbox: Sendable {
    enum Command: Sendable {
        case send(OutgoingMessage)
        case sendAll([OutgoingMessage])
        /// A reader has finished a message. The closure is told whether the server will get the acknowledgement.
        case finish(IncomingMessage, ReasonCode, (@Sendable (Bool) -> Void)?)
        case call(@Sendable (ClientShell) -> Void)
    }

    private struct State {
        var commands: [Command] = []
        var isLoopAwake = false
        var isClosed = false
        /// The number and size of the unsent messages, in the mailbox and in the loop's queue.
        var count = 0
        var bytes = 0
        var writers: [CheckedContinuation<Void, Never>] = []
        /// Wakes the loop. It is part of `State`, because a closure alone in a mutex gets another wrapper each time it
        /// is read.
        var onWake: (@Sendable () -> Void)?
    }

    private let limits: OfflineQueue
    private let loop: any EventLoop
    private let state = Mutex(State())

    init(_ limits: OfflineQueue, on loop: any EventLoop) {
        self.limits = limits
        self.loop = loop
    }

    /// Sets the closure that runs when a request arrives for an idle loop.
    func setOnWake(_ body: @escaping @Sendable () -> Void) {
        self.state.withLock { $0.onWake = body }
    }

    /// - Returns: false if the client has stopped, in which case the request is dropped.
    func post(_ command: Command) -> Bool {
        if case .send(let message) = command { return self.post(command, count: 1, bytes: message.bytes) }
        return self.post(command, count: 0, bytes: 0)
    }

    func post(_ messages: [OutgoingMessage]) -> Bool {
        self.post(.sendAll(messages), count: messages.count, bytes: messages.reduce(0) { $0 + $1.bytes })
    }

    private func post(_ command: Command, count: Int, bytes: Int) -> Bool {
        let (isOpen, onWake) = self.state.withLock { state -> (Bool, (@Sendable () -> Void)?) in
            guard !state.isClosed else { return (false, nil) }
            state.commands.append(command)
            state.count += count
            state.bytes += bytes
            defer { state.isLoopAwake = true }
            return (true, state.isLoopAwake ? nil : state.onWake)
        }
        if let onWake { self.loop.execute(onWake) }
        return isOpen
    }

    /// Whether the queue has room for more messages.
    var hasRoom: Bool { self.state.withLock { self.hasRoom($0) } }

    private func hasRoom(_ state: borrowing State) -> Bool {
        state.isClosed || state.count < self.limits.count && state.bytes < self.limits.bytes
    }

    /// Waits until there is room, or the task is cancelled.
    func waitForRoom() async {
        await withTaskCancellationHandler {
            await withCheckedContinuation { continuation in
                let waits = self.state.withLock { state in
                    let waits = !self.hasRoom(state) && !Task.isCancelled
                    if waits { state.writers.append(continuation) }
                    return waits
                }
                if !waits { continuation.resume() }
            }
        } onCancel: {
            self.resumeWriters { _ in true }
        }
    }

    private func resumeWriters(if isDue: (borrowing State) -> Bool) {
        let writers: [CheckedContinuation<Void, Never>] = self.state.withLock { state in
            guard !state.writers.isEmpty, isDue(state) else { return [] }
            defer { state.writers = [] }
            return state.writers
        }
        for writer in writers { writer.resume() }
    }

    // MARK: The event loop

    /// Takes the pending requests. If there are none, the next one wakes the loop.
    func take(into commands: inout [Command]) {
        commands.removeAll(keepingCapacity: true)
        self.state.withLock { state in
            swap(&state.commands, &commands)
            state.isLoopAwake = !commands.isEmpty
        }
    }

    /// Counts messages restored from disk towards the queue's limits.
    func onRestored(count: Int, bytes: Int) {
        self.state.withLock { state in
            state.count += count
            state.bytes += bytes
        }
    }

    /// Stops counting messages that have left the queue.
    func onSent(count: Int, bytes: Int) {
        self.state.withLock { state in
            state.count -= count
            state.bytes -= bytes
        }
        // Wait until the queue is half empty, so that publishers do not wake for each message.
        self.resumeWriters { state in
            state.count <= self.limits.count / 2 && state.bytes <= self.limits.bytes / 2
        }
    }

    /// Rejects further requests.
    ///
    /// - Returns: the requests that were not handled.
    func close() -> [Command] {
        let commands = self.state.withLock { state in
            state.isClosed = true
            defer { state.commands = [] }
            return state.commands
        }
        self.resumeWriters { _ in true }
        // Break the reference cycle: the closure holds the client's shell, which holds this mailbox.
        self.state.withLock { $0.onWake = nil }
        return commands
    }
}
