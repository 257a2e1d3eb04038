import NIOCore

/// Ends `AckBatching` for a shard's idle connections, so that their last bytes are read. Owned by the shard's loop.
final class AckBatchingTimer {
    private let loop: any EventLoop
    /// The timer runs while this is not empty.
    private var connections: [UInt64: Connection] = [:]

    init(loop: any EventLoop) {
        self.loop = loop
    }

    func add(_ connection: Connection) {
        if self.connections.isEmpty { self.schedule() }
        self.connections[connection.id] = connection
    }

    private func schedule() {
        self.loop.assumeIsolated().scheduleTask(in: AckBatching.idleTime) { self.check() }
    }

    private func check() {
        let now: NIODeadline = self.loop.now
        for (id, connection) in self.connections {
            if now - connection.lastReceived >= AckBatching.idleTime { connection.endAckBatching() }
            if !connection.ackBatching.isActive { self.connections[id] = nil }
        }
        if !self.connections.isEmpty { self.schedule() }
    }
}

@available(*, unavailable)
extension AckBatchingTimer: Sendable {}
