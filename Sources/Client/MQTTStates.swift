import Synchronization

/// The connection state of a client.
public enum MQTTState: Hashable, Sendable {
    /// The client is trying to connect.
    case connecting
    /// A server has accepted the connection.
    case connected
    /// The client is waiting before its next round of connection attempts.
    case waiting
    /// The client has stopped and will not reconnect.
    case ended
}

/// A client's current connection state, followed by its changes. The sequence ends when the client stops.
public struct MQTTStates: AsyncSequence, Sendable {
    public typealias Element = MQTTState
    public typealias Failure = Never

    let feed: StateFeed

    public struct AsyncIterator: AsyncIteratorProtocol {
        fileprivate let feed: StateFeed
        fileprivate var last: MQTTState?

        /// Returns the next state, or `nil` if the sequence has ended or the task is cancelled. A slow consumer gets
        /// only the latest state.
        public mutating func next() async -> MQTTState? {
            guard self.last != .ended else { return nil }
            self.last = await self.feed.next(after: self.last)
            return self.last
        }
    }

    public func makeAsyncIterator() -> AsyncIterator { AsyncIterator(feed: self.feed, last: nil) }
}

/// A client's state, and the tasks that wait for it to change. Thread-safe.
final class StateFeed: Sendable {
    private struct State {
        var state = MQTTState.connecting
        var waiting: [CheckedContinuation<Void, Never>] = []
    }

    private let content = Mutex(State())

    var state: MQTTState { self.content.withLock { $0.state } }

    func set(_ state: MQTTState) {
        self.wake { $0.state = state }
    }

    private func wake(_ change: (inout State) -> Void = { _ in }) {
        let waiting = self.content.withLock { content in
            change(&content)
            defer { content.waiting = [] }
            return content.waiting
        }
        for waiter in waiting { waiter.resume() }
    }

    /// Waits for a state other than `last`. Returns nil if the task is cancelled.
    func next(after last: MQTTState?) async -> MQTTState? {
        while !Task.isCancelled {
            let state = self.state
            if state != last { return state }
            await withTaskCancellationHandler {
                await withCheckedContinuation { continuation in
                    let waits = self.content.withLock { content in
                        let waits = content.state == last && !Task.isCancelled
                        if waits { content.waiting.append(continuation) }
                        return waits
                    }
                    if !waits { continuation.resume() }
                }
            } onCancel: {
                self.wake()
            }
        }
        return nil
    }
}

extension MQTTClient {
    /// The current connection state, followed by its changes.
    public var states: MQTTStates { MQTTStates(feed: self.stateFeed) }

    /// Waits until the client is connected.
    ///
    /// - Throws: ``MQTTError`` if the client stops or the task is cancelled.
    public func waitForConnection() async throws(MQTTError) {
        for await state in self.states where state == .connected { return }
        throw Task.isCancelled ? .cancelled : .ended
    }
}
