import NIOCore

extension Redirection {
    /// The redirection as a `MessageOrigin`. It is recognized by packet identifier 0, which no publisher can use.
    var encoded: ByteBuffer {
        var buffer: ByteBuffer = ByteBuffer()
        let earlier: MessageOrigin.Earlier = MessageOrigin.Earlier(
            node: self.failedPrimary,
            batch: 0,
            isReplicated: self.isReplicated
        )
        MessageOrigin(node: self.restartedNode, publisher: self.client, packetID: 0, batch: 0, earlier: earlier)
            .write(to: &buffer)
        return buffer
    }

    /// - Parameter node: the boot epoch of the session's node.
    func selects(_ session: Session, at node: UInt64, hasIdentity: Bool) -> Bool {
        guard self.client == 0 || self.client == session.publisherHash else { return false }
        if self.failedPrimary == Self.everySession {
            return session.phase == .arriving || session.state.expirySeconds > 0
        }
        // Accept the message if the session's history cannot be consulted: an arriving session's is not known yet, and
        // without replication none is kept.
        guard session.phase != .arriving, hasIdentity else { return true }
        // Require a persistent session, unless the message names its client. A merge can give a ledger to a session
        // that is not persistent, but that session has recorded no earlier deliveries.
        guard self.client != 0 || session.state.expirySeconds > 0 else { return false }
        guard let ledger = session.state.ledger, ledger.mayHaveLived(at: self.failedPrimary) else { return false }
        // A session that has never left the restarted node gets the backlog directly.
        return self.restartedNode == 0 || self.restartedNode != node
            || ledger.homes.contains { $0.node != self.failedPrimary }
    }

    /// Fails for the origin of an ordinary message.
    init?(_ origin: MessageOrigin) {
        guard origin.packetID == 0, let earlier = origin.earlier else { return nil }
        self.init(failedPrimary: earlier.node, restartedNode: origin.node, client: origin.publisher)
        self.isReplicated = earlier.isReplicated
    }

    /// The redirection that replaces this origin. A message that is already redirected keeps its redirection.
    func replacing(_ origin: MessageOrigin?) -> Redirection {
        guard let origin, let earlier = origin.earlier else { return self }
        if let existing = Redirection(origin) { return existing }
        var redirection = self
        redirection.isReplicated = earlier.isReplicated && earlier.node == self.failedPrimary
        return redirection
    }
}

extension MessageView {
    var isRedirected: Bool { self.isRetransmitted && MessageOrigin(self.origin).flatMap(Redirection.init) != nil }
}
