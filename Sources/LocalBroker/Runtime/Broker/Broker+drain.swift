package import NIOCore
import Protocol

/// Redirecting clients to other servers before the broker stops.
extension Broker {
    /// Closes the listeners and redirects the clients to other servers, one after another. Returns when no client is
    /// left.
    ///
    /// DISCONNECT with 0x9C and a server reference tells MQTT 5 clients where to go. ([MQTT5] 4.13.2) If the task is
    /// cancelled, all remaining clients are redirected immediately.
    ///
    /// - Parameters:
    ///   - time: the period over which the clients are spread evenly, so that they do not all reconnect at once.
    ///   - servers: addresses for the clients of each listener, by its name. They are used in turn.
    package func drainClients(over time: TimeAmount, to servers: [String: [String]]) async {
        await self.closeListeners()
        await withTaskGroup { group in
            for shard in self.shards {
                group.addTask { await Self.drain(shard, over: time, to: servers) }
            }
        }
    }

    private static func drain(
        _ shard: NIOLoopBound<Shard>,
        over time: TimeAmount,
        to servers: [String: [String]]
    ) async {
        let promise = shard.eventLoop.makePromise(of: Void.self)
        let drain = shard.eventLoop.submit {
            let drain = Drain(shard.value, time: time, servers: servers) { promise.succeed() }
            drain.step()
            return NIOLoopBound(drain, eventLoop: shard.eventLoop)
        }
        await withTaskCancellationHandler {
            // This fails only if the event loop has shut down, in which case its clients are already disconnected.
            try? await promise.futureResult.get()
        } onCancel: {
            drain.whenSuccess { $0.value.isForced = true }
        }
    }
}

/// Redirects the clients of one shard to other servers. Owned by the shard's event loop.
private final class Drain {
    private static let pause = TimeAmount.milliseconds(20)

    private let shard: Shard
    private let start: NIODeadline
    private let time: TimeAmount
    private let servers: [String: [String]]
    private let connections: [UInt64]
    private var next = 0
    /// The positions in `connections` of the clients that are completing their exchanges, and since when.
    private var finishing: [(index: Int, since: NIODeadline)] = []
    /// Whether to redirect all remaining clients immediately.
    var isForced = false
    private let done: () -> Void

    init(_ shard: Shard, time: TimeAmount, servers: [String: [String]], done: @escaping () -> Void) {
        self.shard = shard
        self.start = shard.eventLoop.now
        self.time = time
        self.servers = servers
        self.connections = shard.connections.filter { !$0.value.isBridgeLink }.keys.sorted()
        self.done = done
        shard.isDraining = true
    }

    /// Redirects the clients that are due.
    func step() {
        self.shard.beginTick()
        let now = self.shard.eventLoop.now
        while self.next < self.connections.count {
            let due = self.time.nanoseconds / Int64(self.connections.count) * Int64(self.next)
            guard self.isForced || due <= (now - self.start).nanoseconds else { break }
            self.finishing.append((self.next, now))
            self.next += 1
        }
        self.finishing = self.finishing.filter { !self.redirectIfFinished($0.index, elapsed: now - $0.since) }
        guard self.next < self.connections.count || !self.finishing.isEmpty else { return self.done() }
        self.shard.eventLoop.assumeIsolated().scheduleTask(in: Self.pause) { self.step() }
    }

    private func redirectIfFinished(_ index: Int, elapsed: TimeAmount) -> Bool {
        guard let connection = self.shard.connections[self.connections[index]] else { return true }
        guard self.isForced || connection.finishExchanges(elapsed: elapsed) else { return false }
        let servers = self.servers[connection.listener.configuration.name] ?? []
        if servers.isEmpty {
            connection.disconnect(.serverShuttingDown)
        } else {
            connection.disconnect(.useAnotherServer, server: servers[index % servers.count])
        }
        return true
    }
}
