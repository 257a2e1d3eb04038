import NIOCore

/// A timer for polling, whose delay grows until it is reset.
struct BackoffTimer {
    private static let delayMin: TimeAmount = .milliseconds(1)
    private static let delayMax: TimeAmount = .milliseconds(400)

    private var delay: TimeAmount = Self.delayMin
    private var task: Scheduled<Void>?

    mutating func reset() {
        self.delay = Self.delayMin
    }

    /// Replaces the pending call. `body` runs within a tick, and not once the broker is stopping.
    mutating func schedule(on shard: Shard, _ body: @escaping () -> Void) {
        self.task?.cancel()
        self.task = shard.eventLoop.assumeIsolated().scheduleTask(in: self.delay) { [weak shard] in
            guard let shard, !shard.isStopping else { return }
            shard.beginTick()
            body()
        }
        self.delay = min(.nanoseconds(self.delay.nanoseconds * 3 / 2), Self.delayMax)
    }
}
