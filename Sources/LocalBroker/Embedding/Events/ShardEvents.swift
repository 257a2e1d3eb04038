import NIOCore
import Protocol
import Synchronization

/// Collects a shard's events for the application during a tick, and delivers them as a batch. Without a consumer, each
/// call only tests a flag.
struct ShardEvents {
    let shard: Shard

    struct Batch {
        fileprivate var events: [BrokerEvent] = []
    }

    /// A batch of this size is delivered without waiting for the end of the tick.
    private static let eventsMax = 1024

    /// Whether events of these kinds have a consumer. Check this first, because creating an event costs more.
    @inline(__always)
    func wants(_ kinds: BrokerEvent.Kinds) -> Bool { self.shard.shared.events.want(kinds) }

    func add(_ event: BrokerEvent) {
        self.shard.eventBatch.events.append(event)
        if self.shard.eventBatch.events.count >= Self.eventsMax { self.submit() }
        self.shard.beginTick()
    }

    /// Delivers the collected events. Call it before another shard can observe their effects, so that the other shard's
    /// events come after them.
    func submit() {
        guard !self.shard.eventBatch.events.isEmpty else { return }
        self.shard.shared.events.add(self.shard.eventBatch.events)
        self.shard.eventBatch.events.removeAll(keepingCapacity: true)
    }

    func noteEnded(_ session: Session, _ ending: SessionEnding) {
        self.notify(.sessionEnded(ending), of: session.clientID.text)
        if self.wants(.sessionEnded) { self.add(.sessionEnded(session.clientID.text, ending)) }
    }

    /// Merges consecutive drops with the same client and cause into one event, because there may be very many.
    func add(_ messages: DroppedMessages) {
        if case .dropped(var last)? = self.shard.eventBatch.events.last, last.cause == messages.cause,
            last.clientID.utf8.elementsEqual(messages.clientID.utf8)
        {
            last.count += messages.count
            self.shard.eventBatch.events[self.shard.eventBatch.events.count - 1] = .dropped(last)
        } else {
            self.add(.dropped(messages))
        }
    }

    /// Reports a message that was accepted from a client of this node. The caller checks for a consumer, because making
    /// this value for every message would retain the shard.
    func notePublished(_ message: MessageView, by publisher: Session?, _ scope: PublishContext.Scope) {
        if scope == .everyone { self.add(.published(self.copy(message), by: publisher?.clientID.text ?? "")) }
    }

    /// Reports that a message from a client of this node had no subscribers.
    @inline(__always)
    func noteUnrouted(_ message: MessageView, by publisher: Session?, _ scope: PublishContext.Scope) {
        if self.wants(.unrouted), scope == .everyone {
            self.add(.unrouted(self.copy(message), by: publisher?.clientID.text ?? ""))
        }
    }

    /// Reports that a retained message was set or removed.
    @inline(__always)
    func noteRetained(_ topic: UnsafeRawBufferPointer) {
        if self.wants(.retained) { self.add(.retained(String(decoding: topic, as: UTF8.self))) }
    }

    /// Reports a new subscription, or a change to its options.
    @inline(__always)
    func noteSubscribed(_ session: Session, _ subscription: @autoclosure () -> Subscription) {
        if self.wants(.subscribed) { self.add(.subscribed(session.clientID.text, subscription())) }
    }

    /// Reports that a subscription ended before its session.
    @inline(__always)
    func noteUnsubscribed(_ session: Session, _ filter: [UInt8]) {
        if self.wants(.unsubscribed) {
            self.add(.unsubscribed(session.clientID.text, from: String(decoding: filter, as: UTF8.self)))
        }
    }

    /// Reports an acknowledgement. Call it before the session handles the acknowledgement and removes the message.
    /// As for `notePublished`, the caller checks for a consumer.
    func noteAcknowledged(_ session: Session, _ kind: AckKind, _ packetID: UInt16, _ reason: ReasonCode) {
        guard !reason.isError else { return }
        session.state.queue.withMessage(receivedBy: kind, packetID) { record in
            guard let message = MessageRecord.read(record) else { return }
            self.add(.acknowledged(self.copy(message), by: session.clientID.text))
        }
    }

    /// Copies a message for the application.
    private func copy(_ view: MessageView) -> Message {
        var message = Message(
            String(decoding: view.topic, as: UTF8.self),
            ByteBuffer(bytes: view.payload),
            qos: view.qos,
            retain: view.retain
        )
        if view.properties.count > 0 || view.expiry != 0 {
            // The properties were validated when the message arrived.
            var properties =
                (try? Properties(validated: 0..<view.properties.count, in: view.properties.bytes)) ?? .init()
            properties.messageExpiryInterval = view.remainingExpiry(nowMilliseconds: self.shard.nowMilliseconds)
            message.properties = properties
        }
        return message
    }

    func notify(_ change: ClientChange, of clientID: String) {
        self.shard.shared.clientChanges.withLock { $0 }?.body(clientID, change)
    }
}
