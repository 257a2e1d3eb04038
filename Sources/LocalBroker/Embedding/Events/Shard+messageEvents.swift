import NIOCore
import Protocol

// Events for messages and subscriptions. Without a consumer, each of these calls only tests a flag.

extension Shard {
    /// Reports a message that was accepted from a client of this node.
    @inline(__always)
    func notePublished(_ message: MessageView, by publisher: Session?, _ scope: PublishContext.Scope) {
        if self.notes(.published), scope == .everyone {
            self.note(.published(self.copy(message), by: publisher?.clientID.text ?? ""))
        }
    }

    /// Reports that a message from a client of this node had no subscribers.
    @inline(__always)
    func noteUnrouted(_ message: MessageView, by publisher: Session?, _ scope: PublishContext.Scope) {
        if self.notes(.unrouted), scope == .everyone {
            self.note(.unrouted(self.copy(message), by: publisher?.clientID.text ?? ""))
        }
    }

    /// Reports that a retained message was set or removed.
    @inline(__always)
    func noteRetained(_ topic: UnsafeRawBufferPointer) {
        if self.notes(.retained) { self.note(.retained(String(decoding: topic, as: UTF8.self))) }
    }

    /// Reports a new subscription, or a change to its options.
    @inline(__always)
    func noteSubscribed(_ session: Session, _ subscription: @autoclosure () -> Subscription) {
        if self.notes(.subscribed) { self.note(.subscribed(session.clientID.text, subscription())) }
    }

    /// Reports that a subscription ended before its session.
    @inline(__always)
    func noteUnsubscribed(_ session: Session, _ filter: [UInt8]) {
        if self.notes(.unsubscribed) {
            self.note(.unsubscribed(session.clientID.text, from: String(decoding: filter, as: UTF8.self)))
        }
    }

    /// Reports an acknowledgement. Call it before the session handles the acknowledgement and removes the message.
    @inline(__always)
    func noteAcknowledged(_ session: Session, _ kind: AckKind, _ packetID: UInt16, _ reason: ReasonCode) {
        if self.notes(.acknowledged), !reason.isError { self.addAcknowledged(session, kind, packetID) }
    }

    private func addAcknowledged(_ session: Session, _ kind: AckKind, _ packetID: UInt16) {
        session.state.queue.withMessage(receivedBy: kind, packetID) { record in
            guard let message = MessageRecord.read(record) else { return }
            self.note(.acknowledged(self.copy(message), by: session.clientID.text))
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
            properties.messageExpiryInterval = view.remainingExpiry(nowMilliseconds: self.nowMilliseconds)
            message.properties = properties
        }
        return message
    }
}
