import Protocol

/// Reports a client's connection to the application.
extension Connection {
    /// Reports the connection, after CONNACK has been sent.
    func noteConnected() {
        self.core.onAnnounced()
        self.shard.events.notify(.connected, of: self.clientID)
        self.publishEvent(ending: nil)
        guard self.shard.events.wants([.connected, .disconnected]) else { return }
        // The `ClientInfo` is created now, while the whole CONNECT is available. The `disconnected` event reuses it.
        let info = self.clientInfo()
        if self.shard.events.wants(.connected) { self.shard.events.add(.connected(info)) }
    }

    /// Reports the disconnection. Call it while the connection still has its session, which holds the client
    /// identifier.
    func noteDisconnected() {
        guard self.core.isAnnounced else { return }
        self.shard.events.notify(.disconnected(self.ending), of: self.clientID)
        self.publishEvent(ending: self.ending)
        guard self.shard.events.wants(.disconnected) else { return }
        self.shard.events.add(.disconnected(self.clientInfo(), self.ending))
    }

    private func publishEvent(ending: ConnectionEnding?) {
        guard self.shard.shared.configuration.publishesClientEvents, !self.isBridgeLink else { return }
        self.shard.shared.clientEvents.publish(for: self, ending: ending)
    }

    /// Reports that the client was refused, unless its CONNECT could not be parsed.
    func noteRefused(_ reason: ReasonCode, _ connect: Connect? = nil) {
        guard self.shard.events.wants(.refused), let connect = connect ?? self.login?.request.connect else { return }
        let info = ClientInfo(
            clientID: self.login?.request.clientID ?? connect.clientIdentifier,
            userName: self.clientAccess?.userName,
            remoteAddress: self.remoteAddress,
            listener: self.listener.configuration.name,
            connect: connect,
            certificate: self.certificate
        )
        self.shard.events.add(.refused(info, reason))
    }
}
