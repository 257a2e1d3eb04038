import Support
import Synchronization

/// What happens to a client, without what it has said of itself. For who notes it of each client: events cost too much for
/// that.
package enum ClientChange: Sendable {
    case connected
    case disconnected(ConnectionEnding)
    case sessionEnded(SessionEnding)
    case subscriptionRefused(filter: String)
    /// Within a second.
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

/// Not the function alone: each time that a generic type gives out a function, it is wrapped once more, and stays so.
struct ClientChangeHandler: Sendable {
    let body: @Sendable (String, ClientChange) -> Void
}

extension Broker {
    /// Tells of each client's changes from now on, one after the other. The function must return at once, as the broker waits
    /// for it.
    ///
    /// - Parameter body: gets the client identifier too.
    package func onClientChange(_ body: @escaping @Sendable (String, ClientChange) -> Void) {
        self.shared.clientChanges.withLock { $0 = ClientChangeHandler(body: body) }
    }
}

extension Shard {
    func tell(_ change: ClientChange, of clientID: String) {
        self.shared.clientChanges.withLock { $0 }?.body(clientID, change)
    }
}
