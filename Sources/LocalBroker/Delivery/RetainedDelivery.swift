import Protocol

/// Retained messages for a new subscription. They are sent in parts, as the client takes them.
struct RetainedDelivery: Sendable {
    /// Messages looked up at a time.
    static let chunkCount = 64
    /// Lookups at a time: a filter may pass over many messages without a match, and other clients must not wait.
    static let chunksPerTick = 16

    var filter: [UInt8]
    var options: SubscriptionOptions
    var subscriptionIdentifier: UInt32
    var cursor = RetainedCursor.start
    /// The storage knows that messages are still to be sent.
    var isStored = false
}

extension Connection {
    /// Sends retained messages for new subscriptions while the client keeps up. [MQTT-3.3.1-9]
    ///
    /// If the client goes away the rest stays with its session.
    func pumpRetained() {
        guard let session = self.session else { return }
        // Taken out meanwhile: delivering a message calls this method again.
        var deliveries = session.state.retained
        session.state.retained = []
        // The client has asked for these messages, so no publisher is slowed down for them.
        let stallRequest = self.delivery.stallRequest
        defer {
            session.state.retained = deliveries
            self.delivery.stallRequest = stallRequest
        }
        var chunks = 0
        while self.isTaking, var delivery = deliveries.first {
            guard chunks < RetainedDelivery.chunksPerTick else {
                if !self.isDirty { self.shard.markDirty(self) }
                return
            }
            chunks += 1
            guard session.state.log.waitingCount < RetainedDelivery.chunkCount else { return }
            let chunk = self.shard.shared.retainedMessages(
                filter: delivery.filter,
                from: delivery.cursor,
                limit: RetainedDelivery.chunkCount,
                nowMilliseconds: self.shard.nowMilliseconds
            )
            for entry in chunk.entries {
                entry.withRecord {
                    self.deliverRetained($0, expiry: entry.expiryMilliseconds, to: session, delivery)
                }
            }
            if let next = chunk.next {
                delivery.cursor = next
                deliveries[0] = delivery
            } else {
                deliveries.removeFirst()
            }
            if delivery.isStored { self.storeProgress(of: delivery, deliveries, session) }
        }
    }

    /// Stores how far retained messages were sent or queued, in one step with the queued ones.
    private func storeProgress(of delivery: RetainedDelivery, _ remaining: [RetainedDelivery], _ session: Session) {
        guard let held = session.state.subscriptions[FilterKey(delivery.filter)] else { return }
        // The client may have subscribed again meanwhile.
        let next = remaining.first { $0.filter == delivery.filter }
        self.shard.storeSubscription(delivery.filter, held, of: session, retainedFrom: next?.cursor)
    }

    private func deliverRetained(
        _ record: UnsafeRawBufferPointer,
        expiry: UInt64?,
        to session: Session,
        _ delivery: RetainedDelivery
    ) {
        guard var message = MessageRecord.read(record) else {
            preconditionFailure("the store holds only records that were readable when they came")
        }
        guard self.shard.mayRead(message.topic, session), self.shard.isSourceAllowed(message) else { return }
        message.expiry = expiry ?? 0
        self.delivery.storedMessage = 0
        if let hook = self.delivery.hook {
            hook.beginMessage()
            guard hook.allows(message, to: session, nowMilliseconds: self.shard.nowMilliseconds) else { return }
        }
        let qos = min(message.qos, QoS(rawValue: delivery.options.qos) ?? .atMostOnce)
        if qos == .atMostOnce {
            self.send(message, retain: true, subscriptionIdentifier: delivery.subscriptionIdentifier)
        } else {
            self.delivery.enqueue(
                message,
                for: session,
                qos: qos,
                retain: true,
                subscriptionIdentifier: delivery.subscriptionIdentifier
            )
        }
    }
}
