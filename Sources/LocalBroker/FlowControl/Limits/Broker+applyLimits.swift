import Synchronization

extension Broker {
    /// The configuration from startup, with the changes of `applyLimits`.
    package var currentConfiguration: BrokerConfiguration { self.shared.current.withLock { $0 } }

    /// Replaces the current configuration, and updates the state that is derived from it. Code that reads
    /// `BrokerShared.configuration` still sees the values from startup.
    ///
    /// - Parameter new: `currentConfiguration` with other limits, rates or queue policies. Calls must not overlap.
    package func applyLimits(of new: BrokerConfiguration) async {
        let old = self.currentConfiguration
        self.shared.current.withLock { $0 = new }
        self.shared.admission.apply(new)
        self.shared.disallowedTopics.isStrict.store(new.hasStrictTopics, ordering: .relaxed)
        self.shared.retained.setLimits(new.retainedLimits)
        self.shared.applyMemoryMark(new.memoryMark)
        if new.flapLimit != old.flapLimit {
            self.shared.flapping.withLock { $0 = new.flapLimit.map { FlapDetector($0) } }
        }
        for context in self.listenerContexts {
            guard let listener = new.listeners.first(where: { $0.name == context.configuration.name }) else { continue }
            context.connectRate.withLock { $0 = listener.connectRate }
        }
        for shard in self.shards.indices { _ = await self.query(shard) { $0.apply(new) } }
    }
}

extension BrokerShared {
    func applyMemoryMark(_ mark: BrokerConfiguration.MemoryMark) {
        self.memoryMarkBytes.store(mark.bytes(ofLimit: ProcessMemory.limitBytes()) ?? 0, ordering: .relaxed)
    }
}

extension Shard {
    fileprivate func apply(_ new: BrokerConfiguration) {
        self.beginTick()
        let old: BrokerConfiguration = self.configuration
        self.configuration = new
        self.limits.apply(new)
        if new.shareStrategy != old.shareStrategy {
            self.delivery.shareChooser = ShareChooser(strategy: new.shareStrategy, start: self.index)
        }
        guard new.clientMessageRate != old.clientMessageRate || new.clientByteRate != old.clientByteRate else { return }
        for connection in self.connections.values where connection.core.phase == .connected { connection.resetRate() }
    }
}

extension BrokerConfiguration {
    var retainedLimits: RetainedLimits {
        var limits = RetainedLimits(countMax: self.maximumRetainedMessages, bytesMax: self.maximumRetainedBytes)
        limits.tombstoneBytesMax =
            MemoryBudget(markBytes: self.memoryMark.bytes(ofLimit: ProcessMemory.limitBytes()) ?? 0).tombstoneBytes
        return limits
    }
}
