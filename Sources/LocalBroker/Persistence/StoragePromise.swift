/// Delays the acknowledgements of one tick until everything that the tick submits is stored. See `ShardJournal`.
///
/// Owned by the shard's event loop.
final class StoragePromise {
    enum Outcome {
        case open
        case stored
        case failed
    }

    /// Whether the subscribers' acknowledgements can replace a write that lacks disk space (`SubscriberWaits`).
    enum Subscribers {
        case notAwaited
        case awaited
        case done
    }

    var outcome = Outcome.open
    var subscribers: Subscribers = .notAwaited
    /// Messages of this tick or an earlier one are waiting for disk space. The outcome covers this tick only.
    var isPartial: Bool = false
    /// For a deferred promise: its tick asked to skip the write delay.
    var skipsWriteDelay: Bool = false
    /// The connections whose acknowledgements wait for the promise.
    var connections: [Connection] = []
    /// Called once when the promise is fulfilled, whether or not the write has succeeded.
    var afterwards: [() -> Void] = []
    /// How many of `afterwards` only acknowledge messages to peers or other shards, and so allow deferral.
    var peerWaits: Int = 0
    /// Link positions that must not be stored while this promise is deferred.
    var positions: [PeerPosition] = []
    /// A deferred promise needs the ticket `barrier` in addition to `ShardJournal.barrier`. If some deliveries of its
    /// tick were submitted at once, `submittedPart` is the promise for those deliveries.
    var barrier: UInt64 = 0
    var submittedPart: StoragePromise?
    /// The other shards that have yet to confirm this tick's QoS 1 messages. Only connections wait for them.
    var openShards: Int = 0
    private var hasFailedShard: Bool = false

    var outcomeForClients: Outcome {
        if self.openShards > 0 || self.outcome == .open || self.subscribers == .awaited { return .open }
        return self.hasFailedShard ? .failed : self.subscribers == .done ? .stored : self.outcome
    }

    func onShardConfirmed(isStored: Bool) {
        self.openShards -= 1
        if !isStored { self.hasFailedShard = true }
        self.releaseConnections()
    }

    func releaseConnections() {
        guard self.outcomeForClients != .open else { return }
        for connection in exchange(&self.connections, with: []) { connection.releaseAcknowledgements() }
    }
}

@available(*, unavailable)
extension StoragePromise: Sendable {}
