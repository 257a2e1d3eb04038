import Protocol

/// What the application hears of a client's connection.
extension Connection {
    /// The client has been told that it is connected.
    func noteConnected() {
        self.core.onAnnounced()
        self.shard.tell(.connected, of: self.clientID)
        self.publishEvent(ending: nil)
        guard self.shard.notes([.connected, .disconnected]) else { return }
        // Now all of its CONNECT is still known. The same object tells of its end.
        let info = self.clientInfo()
        if self.shard.notes(.connected) { self.shard.note(.connected(info)) }
    }

    /// Must be called before the connection loses its session, and with it the client identifier.
    func noteDisconnected() {
        guard self.core.isAnnounced else { return }
        self.shard.tell(.disconnected(self.ending), of: self.clientID)
        self.publishEvent(ending: self.ending)
        guard self.shard.notes(.disconnected) else { return }
        self.shard.note(.disconnected(self.clientInfo(), self.ending))
    }

    private func publishEvent(ending: ConnectionEnding?) {
        guard self.shard.shared.configuration.publishesClientEvents, !self.isBridgeLink else { return }
        self.shard.shared.clientEvents.publish(for: self, ending: ending)
    }

    /// The client is not let in. Not told of one whose CONNECT cannot be read.
    func noteRefused(_ reason: ReasonCode, _ connect: Connect? = nil) {
        guard self.shard.notes(.refused), let connect = connect ?? self.login?.request.connect else { return }
        let info = ClientInfo(
            clientID: self.login?.request.clientID ?? connect.clientIdentifier,
            userName: self.clientAccess?.userName,
            remoteAddress: self.remoteAddress,
            listener: self.listener.configuration.name,
            connect: connect,
            certificate: self.certificate
        )
        self.shard.note(.refused(info, reason))
    }
}
