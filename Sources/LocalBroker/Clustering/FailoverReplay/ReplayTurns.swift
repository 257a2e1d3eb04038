import NIOCore

/// Shares a shard's event loop between its other work and its replays, both of retained messages and after a failover.
/// All replays together may send a limited amount in one turn. The loop then reads its sockets, and the replays
/// continue in the order in which they had to stop.
///
/// Owned by the shard's event loop.
final class ReplayTurns {
    /// The work of one turn, and that of one message besides its size, both expressed in bytes.
    private static let turnBytes: Int = 1 << 20
    static let stepBytes: Int = 2_048
    private static let pauseTime: TimeAmount = .microseconds(200)

    private var remaining: Int = ReplayTurns.turnBytes
    private var waiting: CircularBuffer<(connection: UInt64, body: () -> Void)> = []
    private var waitingConnections: Set<UInt64> = []
    private var isScheduled: Bool = false

    var hasTime: Bool { self.remaining > 0 }

    func spend(_ bytes: Int) {
        self.remaining -= bytes
    }

    func isWaiting(_ connection: UInt64) -> Bool { self.waitingConnections.contains(connection) }

    /// Calls `body` in a later turn, unless the connection is already waiting for one.
    func wait(_ connection: UInt64, on eventLoop: any EventLoop, _ body: @escaping () -> Void) {
        guard self.waitingConnections.insert(connection).inserted else { return }
        self.waiting.append((connection, body))
        self.schedule(on: eventLoop)
    }

    private func schedule(on eventLoop: any EventLoop) {
        guard !self.waiting.isEmpty, !exchange(&self.isScheduled, with: true) else { return }
        // A loop reads its sockets only when no task is ready. The first timer waits for the end of the tick, which
        // writes the turn's output and would otherwise use up the pause.
        eventLoop.assumeIsolated().scheduleTask(in: Shard.pauseTime) {
            _ = eventLoop.assumeIsolated().scheduleTask(in: Self.pauseTime) { self.runTurn(on: eventLoop) }
        }
    }

    private func runTurn(on eventLoop: any EventLoop) {
        self.remaining = Self.turnBytes
        while self.hasTime, let next = self.waiting.popFirst() {
            self.waitingConnections.remove(next.connection)
            next.body()
        }
        self.isScheduled = false
        self.schedule(on: eventLoop)
    }
}

@available(*, unavailable)
extension ReplayTurns: Sendable {}
