import Synchronization

/// Tracks the QoS 2 messages of a disconnected client that await PUBREL and that some peers have not confirmed.
///
/// This object moves with the session. If the client retransmits such a message, the message must not be acknowledged
/// before the peers have it.
final class OpenReceipts: Sendable {
    private struct State {
        var count: Int
        var areConfirmed = true
        var waiting: [@Sendable (Bool) -> Void] = []
    }

    private let state: Mutex<State>

    /// - Parameter count: how many calls of `onOne` follow.
    init(count: Int) {
        self.state = Mutex(State(count: count))
    }

    /// - Parameter isConfirmed: false if the wait for the peers was given up.
    func onOne(isConfirmed: Bool) {
        let (waiting, areConfirmed) = self.state.withLock { state in
            state.count -= 1
            state.areConfirmed = state.areConfirmed && isConfirmed
            guard state.count == 0 else { return ([@Sendable (Bool) -> Void](), false) }
            defer { state.waiting = [] }
            return (state.waiting, state.areConfirmed)
        }
        for body in waiting { body(areConfirmed) }
    }

    /// Calls `body`, on any loop, when all waits have ended. Its argument is whether the peers have all messages.
    func whenDone(_ body: @escaping @Sendable (_ areConfirmed: Bool) -> Void) {
        let areConfirmed: Bool? = self.state.withLock { state in
            guard state.count > 0 else { return state.areConfirmed }
            state.waiting.append(body)
            return nil
        }
        if let areConfirmed { body(areConfirmed) }
    }
}
