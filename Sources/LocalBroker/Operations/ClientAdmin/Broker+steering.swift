import NIOCore
public import Protocol
import Synchronization

/// The application's actions on this node's clients.
extension Broker {
    /// Disconnects a client.
    ///
    /// Its session lasts until it expires, and its will is published after any will delay. Most clients reconnect
    /// immediately. To ban one, refuse it in your ``Authenticator``.
    ///
    /// - Parameter id: The client identifier.
    /// - Parameter reason: The reason code for an MQTT 5 client. A code that is invalid in a server's DISCONNECT is
    ///   replaced by `administrativeAction`.
    /// - Parameter text: A human-readable explanation. It is omitted if it exceeds 65,535 bytes, contains U+0000, or
    ///   would exceed the client's maximum packet size.
    /// - Parameter server: Another server to try, with `useAnotherServer` or `serverMoved`. It has the same limits as
    ///   `text`. If the packet cannot hold both, `text` is omitted first.
    /// - Returns: Whether the client has a session on this node, even if it is offline.
    @discardableResult
    public func disconnect(
        _ id: String,
        _ reason: ReasonCode = .administrativeAction,
        text: String? = nil,
        server: String? = nil
    ) async -> Bool {
        await self.perform(id, DisconnectNotice(checking: reason, text: text, server: server), isDeletion: false)
    }

    /// Deletes a client's session, with its subscriptions and queued messages, from memory and storage.
    ///
    /// A connected client is disconnected with `administrativeAction`. Its will is published without delay.
    ///
    /// - Parameter id: The client identifier.
    /// - Returns: `true` once the session is deleted, or `false` if it does not exist on this node.
    @discardableResult
    public func deleteSession(_ id: String) async -> Bool {
        await self.perform(id, DisconnectNotice(.administrativeAction), isDeletion: true)
    }

    /// Sets whether the broker accepts new clients, as it does initially. Existing connections stay open.
    ///
    /// Clients are refused with 0x88 (Server unavailable), or return code 3 in MQTT 3, so that they can try another
    /// server. The change applies to CONNECT packets that arrive after this method returns.
    public func setAccepting(_ isAccepting: Bool) async {
        self.shared.isAcceptingClients.store(isAccepting, ordering: .relaxed)
        // Wait for each event loop, because a loop may have just read the old value.
        for shard in self.shards.indices { _ = await self.query(shard) { _ in true } }
    }
}
