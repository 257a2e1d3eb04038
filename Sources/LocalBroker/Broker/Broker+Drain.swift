package import NIOCore
import Protocol

/// Sending clients elsewhere before the broker ends.
extension Broker {
    /// Closes the listeners and sends the clients to other servers, one after another. Returns when none is left.
    ///
    /// DISCONNECT with 0x9C and a server reference tells MQTT 5 clients where to go. ([MQTT5] 4.13.2) If the task is
    /// cancelled, all remaining clients are sent away at once.
    ///
    /// - Parameters:
    ///   - time: the clients are spread evenly over it, so that they do not all connect elsewhere at once.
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
            // This fails only if the loop is gone, and its clients with it.
            try? await promise.futureResult.get()
        } onCancel: {
            drain.whenSuccess { $0.value.isHurried = true }
        }
    }
}

/// The clients of one shard on their way to other servers. Owned by the shard's event loop.
private final class Drain {
    private static let pause = TimeAmount.milliseconds(20)

    private let shard: Shard
    private let start = NIODeadline.now()
    private let time: TimeAmount
    private let servers: [String: [String]]
    private let connections: [UInt64]
    private var next = 0
    /// The remaining clients are sent away at once.
    var isHurried = false
    private let done: () -> Void

    init(_ shard: Shard, time: TimeAmount, servers: [String: [String]], done: @escaping () -> Void) {
        self.shard = shard
        self.time = time
        self.servers = servers
        self.connections = shard.connections.filter { !$0.value.isBridgeLink }.keys.sorted()
        self.done = done
        shard.isDraining = true
    }

    /// Sends away the clients whose time has come.
    func step() {
        self.shard.beginTick()
        let elapsed = NIODeadline.now() - self.start
        while self.next < self.connections.count {
            let due = self.time.nanoseconds / Int64(self.connections.count) * Int64(self.next)
            guard self.isHurried || due <= elapsed.nanoseconds else {
                self.shard.eventLoop.assumeIsolated().scheduleTask(in: Self.pause) { self.step() }
                return
            }
            self.sendAway(self.connections[self.next])
            self.next += 1
        }
        self.done()
    }

    private func sendAway(_ id: UInt64) {
        guard let connection = self.shard.connections[id] else { return }
        let servers = self.servers[connection.listener.configuration.name] ?? []
        guard !servers.isEmpty else { return connection.disconnect(.serverShuttingDown) }
        connection.disconnect(.useAnotherServer, server: servers[self.next % servers.count])
    }
}
