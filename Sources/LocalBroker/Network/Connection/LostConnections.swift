import NIOCore

/// Ends connections in turns when thousands of clients close them at once, for example because a proxy has restarted.
///
/// An event loop handles all ready sockets in one pass. Beyond the first batch, and as long as earlier connections are
/// waiting, the will and the session wait for a later turn. So does closing a plain TCP socket that `onOpened` has
/// prepared, unless its client has reset it.
///
/// To other clients and nodes, the connection appears to be lost slightly later. Its client's next
/// connection still follows the will, because a takeover on this node waits for a connection that `isEnding`, and a
/// peer's claim publishes the will itself. A retained will never waits, because its device may return with a new
/// client ID, and the will would then replace the device's newer value.
///
/// Owned by the shard's event loop.
final class LostConnections {
    /// How many connections end in one tick before further ones wait.
    private static let batchSize: Int = 500
    /// Smaller than a batch, because the loop needs several passes for thousands of ready sockets, and runs a turn
    /// after each pass.
    private static let turnSizeMin: Int = 100

    private unowned let shard: Shard
    /// The connections that wait for a turn. Some may have ended in another way since, with the socket still open.
    private var waiting: CircularBuffer<Connection> = []
    private var tickTime: NIODeadline = .distantPast
    private var countInTick: Int = 0
    private var isInTurn: Bool = false

    init(_ shard: Shard) {
        self.shard = shard
    }

    /// Keeps a new connection's socket open at the end of its input, if the shard has more than a batch of connections.
    func onOpened(_ connection: Connection) {
        guard self.shard.connections.count > Self.batchSize, connection.descriptor >= 0 else { return }
        // This fails only if the channel is closed already.
        try? connection.context?.channel.syncOptions?.setOption(.allowRemoteHalfClosure, value: true)
    }

    /// Closes the socket, which leads to `end`. Unhandled input may include DISCONNECT, so it does not wait.
    func onEndOfInput(_ connection: Connection) {
        self.shard.beginTick()
        connection.core.onEndOfInput()
        if connection.isStalled || !self.postpone(connection) { connection.context?.close(promise: nil) }
    }

    /// Ends a connection whose socket has closed and whose packets have all been handled. Call it during a tick.
    func end(_ connection: Connection) {
        guard !self.postpone(connection) else { return }
        self.countInTick += 1
        connection.onClosed()
    }

    /// - Returns: whether the connection waits for a turn.
    private func postpone(_ connection: Connection) -> Bool {
        if exchange(&self.tickTime, with: self.shard.now) != self.shard.now { self.countInTick = 0 }
        let isBusy = self.countInTick >= Self.batchSize || !self.waiting.isEmpty
        guard isBusy, !self.isInTurn, connection.core.phase == .connected, connection.will?.retain != true else {
            return false
        }
        if self.waiting.isEmpty { self.scheduleTurn() }
        self.waiting.append(connection)
        return true
    }

    private func scheduleTurn() {
        let bound = NIOLoopBound(self.shard, eventLoop: self.shard.eventLoop)
        self.shard.jobScheduler.schedule(for: self) { bound.value.lostConnections.runTurn() }
    }

    private func runTurn() {
        self.shard.beginTick()
        self.isInTurn = true
        defer { self.isInTurn = false }
        // Turns grow with the queue, so that they keep up if connections go on ending at a high rate.
        let size = min(max(self.waiting.count / 32, Self.turnSizeMin), Self.batchSize)
        let batch = Array(self.waiting.prefix(size))
        self.waiting.removeFirst(batch.count)
        if !self.waiting.isEmpty { self.scheduleTurn() }
        for connection in batch {
            if connection.descriptor >= 0 { connection.context?.close(promise: nil) } else { connection.onClosed() }
        }
    }
}

@available(*, unavailable)
extension LostConnections: Sendable {}
