import NIOCore

/// Completes a connection's exchanges before a planned disconnection, so that neither side has to send a message again.
extension Connection {
    /// How long a client may take to acknowledge the messages in flight.
    private static let clientGracePeriod: TimeAmount = .milliseconds(500)
    /// How long this node's acknowledgements may wait for storage and peers.
    static let finishingTimeMax: TimeAmount = .seconds(2)

    /// Stops accepting QoS 1 and 2 messages, and stops sending them to a persistent session.
    ///
    /// - Parameter elapsed: the time since the first call.
    /// - Returns: whether nothing is left to wait for.
    func finishExchanges(elapsed: TimeAmount) -> Bool {
        guard self.isOpen, let session = self.session else { return true }
        if !self.core.isFinishing {
            self.core.onFinishing()
            self.isParked = session.state.expirySeconds > 0
            if !self.acknowledgements.isEmpty { self.shard.journal.skipWriteDelay(atPeersToo: true) }
        }
        if !self.acknowledgements.isEmpty || !self.releases.isEmpty { return elapsed >= Self.finishingTimeMax }
        let awaitsClient = session.state.queue.unfinishedCount > 0 || session.state.received.count > 0
        return !awaitsClient || elapsed >= Self.clientGracePeriod
    }
}

extension Broker {
    /// Returns when the clients' exchanges are complete or overdue. The caller must then disconnect these clients.
    package func finishExchanges(onlyAtVirtualAddress: Bool) async {
        let start = NIODeadline.now()
        var open = Array(self.shards.indices)
        while !open.isEmpty, !Task.isCancelled {
            let elapsed = NIODeadline.now() - start
            for index in exchange(&open, with: []) {
                let isFinished = await self.query(index) { shard in
                    shard.beginTick()
                    let connections = shard.connections.values.filter {
                        onlyAtVirtualAddress ? $0.isAtVirtualAddress : !$0.isBridgeLink
                    }
                    return connections.count { !$0.finishExchanges(elapsed: elapsed) } == 0
                }
                if isFinished == false { open.append(index) }
            }
            // A cancellation ends the loop.
            if !open.isEmpty { try? await Task.sleep(for: .milliseconds(5)) }
        }
    }
}
