import NIOCore
import Protocol

/// An action of the application on one client of this node.
///
/// It takes the same path as a connection that requests the session (`ShardTransferRequest`), and so waits while the
/// session is moving or its client is still connecting.
struct ClientAction: Sendable {
    var notice: DisconnectNotice
    /// Whether to delete the session in addition to disconnecting the client.
    var isDeletion = false
    var done: @Sendable () -> Void
}

extension Shard {
    /// Performs the action on a session that is on this shard and not moving. Its client may be connected or offline.
    func perform(_ action: ClientAction, on session: Session) {
        guard action.isDeletion else {
            session.connection?.disconnect(action.notice)
            return action.done()
        }
        if let connection = session.connection {
            session.connection = nil
            connection.relinquish(session, continues: false, action.notice)
        }
        self.end(session, .deleted, then: action.done)
    }
}

extension Broker {
    /// Performs an action on the shard that has the client's session.
    ///
    /// - Returns: false if the client has no session at this node, or the broker has been stopped.
    func perform(_ id: String, _ notice: DisconnectNotice, isDeletion: Bool) async -> Bool {
        let clientID = ClientID(text: id)
        while let location = self.shared.directory.location(of: clientID) {
            let isDone = await self.shared.requests.request { (respond: @escaping @Sendable (Bool) -> Void) in
                let action = ClientAction(notice: notice, isDeletion: isDeletion) { respond(true) }
                let request = ShardTransferRequest(
                    clientID: clientID,
                    previous: location,
                    // No connection takes over the session, so the target is a placeholder.
                    target: SubscriberID(shard: 0, slot: 0, kind: .session),
                    discards: false,
                    requester: .application(action)
                ) { _ in
                    respond(false)
                }
                self.shared.mailboxes[location.shard].post(.command { $0.transferSession(request) })
            }
            guard let isDone else { return false }
            // If the action was not performed, the session has ended or moved to another shard, so look again.
            if isDone { return true }
        }
        return false
    }
}
