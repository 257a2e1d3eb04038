public import Protocol

/// A received message that can be acknowledged.
@dynamicMemberLookup
public struct MQTTMessage: Sendable {
    public let message: Message
    /// Whether the server lost the session before this message, so that earlier messages may be missing.
    public let followsGap: Bool
    /// Nil at QoS 0.
    private let pendingAck: (incoming: IncomingMessage, client: Mailbox)?

    init(_ item: consuming MessageFeed.Item, followsGap: Bool, client: Mailbox) {
        self.pendingAck = item.incoming.map { ($0, client) }
        self.followsGap = followsGap
        self.message = item.message
    }

    /// The packet identifier, or 0 at QoS 0.
    package var packetID: UInt16 { self.pendingAck?.incoming.packetID ?? 0 }

    public subscript<Value>(dynamicMember member: KeyPath<Message, Value>) -> Value { self.message[keyPath: member] }

    /// Acknowledges the message. This is required only with manual acknowledgement, at QoS 1 and 2.
    ///
    /// Acknowledgements are sent in message order, so a missing one delays all later ones.
    ///
    /// - Parameter reason: The reason code for an MQTT 5 server. An error code refuses the message.
    /// - Returns: `false` if the message's connection has closed, in which case a resumed session redelivers it.
    @discardableResult
    public func acknowledge(_ reason: ReasonCode = .success) async -> Bool {
        guard let (incoming, client) = self.pendingAck else { return true }
        return await withCheckedContinuation { continuation in
            let isPosted = client.post(.finish(incoming, reason) { continuation.resume(returning: $0) })
            if !isPosted { continuation.resume(returning: false) }
        }
    }
}
