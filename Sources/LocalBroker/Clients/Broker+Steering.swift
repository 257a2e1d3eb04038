import NIOCore
public import Protocol
import Synchronization

/// What the application does with the clients of this node.
extension Broker {
    /// Disconnects a client. Its session is kept as long as the client has asked for, and its will is published as
    /// after any end without a goodbye: now, or once its delay has passed if the client stays away.
    ///
    /// Nothing keeps the client from connecting again, and most do so at once. To keep it out, refuse it in the
    /// `Authenticator`.
    ///
    /// - Parameters:
    ///   - id: the client identifier.
    ///   - reason: what an MQTT 5 client is told. A code that no server may give in DISCONNECT is sent as
    ///     `administrativeAction`. Clients of MQTT 3 are told nothing.
    ///   - text: an explanation for people. Left out if it has more than 65,535 bytes or U+0000 in it, or makes the
    ///     packet larger than the client takes.
    ///   - server: where the client may connect instead, for the reasons `useAnotherServer` and `serverMoved`. Left out
    ///     for the same causes as `text`, but later.
    /// - Returns: false if the client has no session at this node: it may be connected to another one. True also if it
    ///   has one and is away.
    @discardableResult
    public func disconnect(
        _ id: String,
        _ reason: ReasonCode = .administrativeAction,
        text: String? = nil,
        server: String? = nil
    ) async -> Bool {
        await self.carryOut(id, Farewell(checking: reason, text: text, server: server), isDeletion: false)
    }

    /// Ends a client's session, with its subscriptions and all messages that wait in it, also in the storage. If the
    /// client is connected, it is disconnected with `administrativeAction`. Its will is published now, whatever its
    /// delay.
    ///
    /// - Parameter id: the client identifier.
    /// - Returns: false if there is no such session at this node; it may be at another one. Otherwise true, as soon as
    ///   nothing is left of it.
    @discardableResult
    public func deleteSession(_ id: String) async -> Bool {
        await self.carryOut(id, Farewell(.administrativeAction), isDeletion: true)
    }

    /// Sets whether clients are let in, as they are from the start. While they are not, each CONNECT is answered with
    /// 0x88, server unavailable (in MQTT 3 with return code 3), so that clients know at once and can try another
    /// server. Who is connected stays.
    ///
    /// Holds for every CONNECT that comes after this has returned. A client whose CONNECT came before may still be told
    /// that it is connected.
    public func setAccepting(_ isAccepting: Bool) async {
        self.shared.takesClients.store(isAccepting, ordering: .relaxed)
        // A loop may just have read the old value.
        for shard in self.shards.indices { _ = await self.ask(shard) { _ in true } }
    }
}
