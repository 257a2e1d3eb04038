import NIOCore
import Protocol

/// Overlapping subscriptions: a client with several filters that match a message gets it once, at the highest QoS and
/// with all subscription identifiers. [MQTT-3.3.4-2], [MQTT-3.3.4-4]
extension Delivery {
    func beginJoining() {
        self.receivers.removeAll(keepingCapacity: true)
        self.joinedIdentifiers.removeAll(keepingCapacity: true)
    }

    /// Adds a receiver of the current message, or merges it with the session's existing receiver.
    func join(_ receiver: CrossShardBuffer.Receiver, session: Session) {
        guard session.lastPublish == self.publishSerial else {
            session.lastPublish = self.publishSerial
            session.lastReceiver = self.receivers.count
            self.receivers.append(receiver)
            return
        }
        let index = session.lastReceiver
        self.receivers[index].qos = max(self.receivers[index].qos, receiver.qos)
        self.receivers[index].retainAsPublished = self.receivers[index].retainAsPublished || receiver.retainAsPublished
        guard receiver.subscriptionIdentifier != 0 else { return }
        if self.receivers[index].subscriptionIdentifier == 0 {
            self.receivers[index].subscriptionIdentifier = receiver.subscriptionIdentifier
        } else {
            self.joinedIdentifiers.append(
                (identifier: receiver.subscriptionIdentifier, next: self.receivers[index].furtherIdentifiers)
            )
            self.receivers[index].furtherIdentifiers = UInt32(self.joinedIdentifiers.count)
        }
    }

    func deliverJoined(_ message: MessageView, _ context: inout PublishContext) {
        let isShared = self.receivers.count > 2
        var message: MessageView = message
        let payload: SharedPayload? = message.sharePayload(among: self.receivers.count)
        defer { withExtendedLifetime(payload) {} }
        for receiver in self.receivers { self.deliverJoined(message, to: receiver, isShared: isShared, &context) }
    }

    func deliverJoined(
        _ message: MessageView,
        to receiver: CrossShardBuffer.Receiver,
        isShared: Bool,
        _ context: inout PublishContext
    ) {
        guard let session = self.sessions[slot: receiver.slot] else { return }
        if receiver.furtherIdentifiers == 0 {
            self.deliver(message, to: session, receiver: receiver, isShared: isShared, &context)
        } else {
            self.withFurtherIdentifiers(of: receiver, message) {
                self.deliver($0, to: session, receiver: receiver, isShared: false, &context)
            }
        }
    }

    /// Adds all identifiers but the first to the message's properties, so that they are queued with it.
    private func withFurtherIdentifiers(
        of receiver: CrossShardBuffer.Receiver,
        _ message: MessageView,
        _ body: (MessageView) -> Void
    ) {
        var properties = self.shard.buffers.take()
        defer { self.shard.buffers.recycle(properties) }
        var next = receiver.furtherIdentifiers
        while next != 0 {
            let (identifier, following) = self.joinedIdentifiers[Int(next) - 1]
            PublishHeader.append(subscriptionIdentifier: identifier, to: &properties)
            next = following
        }
        // The record has this receiver's identifiers, so other sessions must not share its stored copy.
        self.storedMessage = 0
        defer { self.storedMessage = 0 }
        properties.writeBytes(message.properties)
        properties.withUnsafeReadableBytes { bytes in
            var copy = message
            copy.properties = bytes
            body(copy)
        }
    }
}
