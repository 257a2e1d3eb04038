import Synchronization

extension Broker {
    /// Adopts those limits, rates and queue policies of a configuration that can change while the broker runs.
    package func applyLimits(of new: BrokerConfiguration) async {
        let (old, current): (BrokerConfiguration, BrokerConfiguration) = self.shared.current.withLock { current in
            let old: BrokerConfiguration = current
            current.adoptLimits(of: new)
            return (old, current)
        }
        self.shared.admission.apply(current)
        self.shared.disallowedTopics.isStrict.store(current.hasStrictTopics, ordering: .relaxed)
        self.shared.retained.setLimits(current.retainedLimits)
        self.shared.applyMemoryMark(current.memoryMark)
        if current.flapLimit != old.flapLimit {
            self.shared.flapping.withLock { $0 = current.flapLimit.map { FlapDetector($0) } }
        }
        for context in self.listenerContexts {
            guard let listener = new.listeners.first(where: { $0.name == context.configuration.name }) else { continue }
            context.connectRate.withLock { $0 = listener.connectRate }
        }
        for shard in self.shards.indices { _ = await self.query(shard) { $0.apply(current) } }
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
        MemoryBudget(markBytes: self.memoryMark.bytes(ofLimit: ProcessMemory.limitBytes()) ?? 0)
            .retainedLimits(count: self.maximumRetainedMessages, bytes: self.maximumRetainedBytes)
    }

    /// Packet sizes, Receive Maximum and topic aliases do not change, because they have been announced to clients and
    /// peers.
    fileprivate mutating func adoptLimits(of new: BrokerConfiguration) {
        self.connectTimeoutSeconds = new.connectTimeoutSeconds
        self.maximumConnections = new.maximumConnections
        self.maximumConnectionsPerAddress = new.maximumConnectionsPerAddress
        self.flapLimit = new.flapLimit
        self.clientMessageRate = new.clientMessageRate
        self.clientByteRate = new.clientByteRate
        self.maximumKeepAlive = new.maximumKeepAlive
        self.limitsMQTT3KeepAlive = new.limitsMQTT3KeepAlive
        self.maximumSessions = new.maximumSessions
        self.maximumSessionExpiry = new.maximumSessionExpiry
        self.maximumSubscriptions = new.maximumSubscriptions
        self.maximumSubscriptionBytes = new.maximumSubscriptionBytes
        self.maximumTopicLevels = new.maximumTopicLevels
        self.maximumTopicLength = new.maximumTopicLength
        self.hasStrictTopics = new.hasStrictTopics
        self.maximumInflight = new.maximumInflight
        self.maximumQueuedMessages = new.maximumQueuedMessages
        self.maximumQueuedBytes = min(new.maximumQueuedBytes, Self.bytesMax)
        self.hasQueueCountLimit = new.hasQueueCountLimit
        self.hasQueueByteLimit = new.hasQueueByteLimit
        self.queueFullPolicy = new.queueFullPolicy
        self.rejectsWhenQueueFull = new.rejectsWhenQueueFull
        self.queuesAtMostOnce = new.queuesAtMostOnce
        self.shareStrategy = new.shareStrategy
        self.maximumRetainedMessages = new.maximumRetainedMessages
        self.maximumRetainedBytes = new.maximumRetainedBytes
        self.memoryMark = new.memoryMark
    }
}
