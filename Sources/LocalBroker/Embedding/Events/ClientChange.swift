import Support
import Synchronization

/// A change in a client's state, without the details of its CONNECT. It is cheaper than a `BrokerEvent`, so it can be
/// recorded for every client.
package enum ClientChange: Sendable {
    case connected
    case disconnected(ConnectionEnding)
    case sessionEnded(SessionEnding)
    case subscriptionRefused(filter: String)
    /// The messages that were dropped during the last second.
    case dropped(DroppedMessages)

    /// One line for a log.
    package func text(for clientID: String) -> String {
        switch self {
        case .connected: "connected: \(clientID.logged)"
        case .disconnected(let ending): "disconnected: \(clientID.logged), \(ending)"
        case .sessionEnded(let ending): "session ended: \(clientID.logged), \(ending)"
        case .subscriptionRefused(let filter): "subscription refused: \(clientID.logged) may not read \(filter)"
        case .dropped(let messages): "dropped: \(messages)"
        }
    }
}

/// Wraps the closure in a struct. A bare closure gains another reabstraction thunk each time a generic container hands
/// it out, and the thunks accumulate.
struct ClientChangeHandler: Sendable {
    let body: @Sendable (String, ClientChange) -> Void
}

extension Broker {
    /// Calls `body` for every future change, in order for each client. `body` must return at once, because the broker
    /// waits for it.
    ///
    /// - Parameter body: receives the client identifier and the change.
    package func onClientChange(_ body: @escaping @Sendable (String, ClientChange) -> Void) {
        self.shared.clientChanges.withLock { $0 = ClientChangeHandler(body: body) }
    }
}
