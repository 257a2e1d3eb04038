import NIOCore
import Protocol

// Events of messages and subscriptions. Where nobody reads them, each of these calls tests one flag.

extension Shard {
    /// A message was taken from a client of this node.
    @inline(__always)
    func notePublished(_ message: MessageView, by publisher: Session?, _ scope: PublishContext.Scope) {
        if self.notes(.published), scope == .everyone {
            self.note(.published(self.copy(message), by: publisher?.clientID.text ?? ""))
        }
    }

    /// Nobody subscribes to a message that was taken from a client of this node.
    @inline(__always)
    func noteUnrouted(_ message: MessageView, by publisher: Session?, _ scope: PublishContext.Scope) {
        if self.notes(.unrouted), scope == .everyone {
            self.note(.unrouted(self.copy(message), by: publisher?.clientID.text ?? ""))
        }
    }

    /// A retained message was set or removed.
    @inline(__always)
    func noteRetained(_ topic: UnsafeRawBufferPointer) {
        if self.notes(.retained) { self.note(.retained(String(decoding: topic, as: UTF8.self))) }
    }

    /// A session has a new subscription, or one with other options.
    @inline(__always)
    func noteSubscribed(_ session: Session, _ subscription: @autoclosure () -> Subscription) {
        if self.notes(.subscribed) { self.note(.subscribed(session.clientID.text, subscription())) }
    }

    /// A subscription has ended, but not its session.
    @inline(__always)
    func noteUnsubscribed(_ session: Session, _ filter: [UInt8]) {
        if self.notes(.unsubscribed) {
            self.note(.unsubscribed(session.clientID.text, from: String(decoding: filter, as: UTF8.self)))
        }
    }

    /// A client acknowledges a message. To be called before its session handles that, and forgets the message.
    @inline(__always)
    func noteAcknowledged(_ session: Session, _ kind: AckKind, _ packetID: UInt16, _ reason: ReasonCode) {
        if self.notes(.acknowledged), !reason.isError { self.addAcknowledged(session, kind, packetID) }
    }

    private func addAcknowledged(_ session: Session, _ kind: AckKind, _ packetID: UInt16) {
        session.state.log.withMessage(receivedBy: kind, packetID) { record in
            guard let message = MessageRecord.read(record) else { return }
            self.note(.acknowledged(self.copy(message), by: session.clientID.text))
        }
    }

    /// A message as the application gets it.
    private func copy(_ view: MessageView) -> Message {
        var message = Message(
            String(decoding: view.topic, as: UTF8.self),
            ByteBuffer(bytes: view.payload),
            qos: view.qos,
            retain: view.retain
        )
        if view.properties.count > 0 || view.expiry != 0 {
            // They were checked when the message came.
            var properties =
                (try? Properties(validated: 0..<view.properties.count, in: view.properties.bytes)) ?? .init()
            properties.messageExpiryInterval = view.remainingExpiry(nowMilliseconds: self.nowMilliseconds)
            message.properties = properties
        }
        return message
    }
}
