import NIOCore

/// Ends connections in turns when thousands of sockets close at once, for example because a proxy has restarted.
///
/// An event loop handles all ready sockets in one pass. Each socket is closed during that pass, but beyond the first
/// batch, the will and the session wait for a later turn. To other clients and nodes, the connection appears to be lost
/// slightly later. Its client's next connection still follows the will, because a takeover on this node waits for a
/// connection that `isEnding`, and a peer's claim publishes the will itself. A retained will never waits, because
/// its device may return with a new client ID, and the will would then replace the device's newer value.
///
/// Owned by the shard's event loop.
final class LostConnections {
    /// How many connections end in one tick or turn.
    private static let batchSize: Int = 500

    private unowned let shard: Shard
    /// The IDs of the connections that wait for a turn. Some may have ended in another way since.
    private var waiting: ArraySlice<UInt64> = []
    private var tickTime: NIODeadline = .distantPast
    private var countInTick: Int = 0

    init(_ shard: Shard) {
        self.shard = shard
    }

    /// Ends a connection whose socket has closed and whose packets have all been handled. Call it during a tick.
    func end(_ connection: Connection) {
        if exchange(&self.tickTime, with: self.shard.now) != self.shard.now { self.countInTick = 0 }
        self.countInTick += 1
        guard self.countInTick > Self.batchSize, connection.core.phase == .connected, connection.will?.retain != true
        else {
            return connection.onClosed()
        }
        if self.waiting.isEmpty { self.scheduleTurn() }
        self.waiting.append(connection.id)
    }

    private func scheduleTurn() {
        let bound = NIOLoopBound(self.shard, eventLoop: self.shard.eventLoop)
        self.shard.jobScheduler.schedule(for: self) { bound.value.lostConnections.runTurn() }
    }

    private func runTurn() {
        self.shard.beginTick()
        let batch = self.waiting.prefix(Self.batchSize)
        // An emptied slice would keep its array.
        self.waiting = self.waiting.count > batch.count ? self.waiting.dropFirst(batch.count) : []
        if !self.waiting.isEmpty { self.scheduleTurn() }
        for id in batch { self.shard.connections[id]?.onClosed() }
    }
}

@available(*, unavailable)
extension LostConnections: Sendable {}
