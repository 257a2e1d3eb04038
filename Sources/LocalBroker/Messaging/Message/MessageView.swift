import NIOCore
package import Protocol

/// A message that is being routed: pointers to its parts, without a copy.
///
/// The pointers refer to a read buffer, a mailbox or a queue, and are valid only during the call that provides the
/// view. To keep the message, copy it as a record (`MessageRecord`).
package struct MessageView {
    package var topic: UnsafeRawBufferPointer
    /// MQTT 5 property bytes without topic alias and message expiry; may be empty. Subscription identifiers are among
    /// them only in a copy for one receiver.
    package var properties: UnsafeRawBufferPointer
    package private(set) var payload: UnsafeRawBufferPointer
    package var qos: QoS
    package var retain: Bool
    /// When the message expires, by the broker's clock; 0 for never.
    package var expiry: UInt64
    /// The hybrid timestamp of a retained message; 0 where there is none.
    package var stamp: UInt64
    /// The share groups that the message is for, in the form of `NamedGroups`; empty for an ordinary message.
    package var groups = UnsafeRawBufferPointer(start: nil, count: 0)
    /// A `MessageOrigin`; empty for most messages.
    package var origin = UnsafeRawBufferPointer(start: nil, count: 0)
    /// Set for QoS 1 and 2 messages in a cluster with replication, and for the wills of any cluster node.
    var id: MessageID = .absent
    /// The owner of `payload`, if that is shared. It is unmanaged, so that small messages pay for no reference counting.
    /// The provider of the view keeps it alive, as it does the other parts.
    private var owner: Unmanaged<SharedPayload>?

    package init(
        topic: UnsafeRawBufferPointer,
        properties: UnsafeRawBufferPointer,
        payload: UnsafeRawBufferPointer,
        qos: QoS,
        retain: Bool,
        expiry: UInt64 = 0,
        stamp: UInt64 = 0
    ) {
        self.topic = topic
        self.properties = properties
        self.payload = payload
        self.qos = qos
        self.retain = retain
        self.expiry = expiry
        self.stamp = stamp
    }

    @inline(__always)
    var sharedPayload: SharedPayload? { self.owner?.takeUnretainedValue() }

    /// The size of the topic, the properties and the payload, which together can become a `SharedPayload`.
    @inline(__always)
    var bodyCount: Int { self.topic.count &+ self.properties.count &+ self.payload.count }

    /// Whether the topic, the properties and the payload are exactly those of the `SharedPayload`.
    var hasSharedBody: Bool {
        guard let owner: SharedPayload = self.sharedPayload else { return false }
        return owner.count == MessageRecord.bodySize(of: self) && owner.contains(self.topic)
            && (self.properties.isEmpty || owner.contains(self.properties))
    }

    /// The view without the parts that `shared` holds, and without an owner.
    func excluding(_ shared: SharedPayload) -> MessageView {
        let empty = UnsafeRawBufferPointer(start: nil, count: 0)
        var rest: MessageView = self
        (rest.payload, rest.owner) = (empty, nil)
        if shared.contains(self.topic) { rest.topic = empty }
        if shared.contains(self.properties) { rest.properties = empty }
        return rest
    }

    /// Points the view at a copy of its payload, which the caller must keep alive for as long as the view is used.
    mutating func setPayload(_ shared: SharedPayload) {
        (self.payload, self.owner) = (shared.bytes, Unmanaged.passUnretained(shared))
    }

    /// Like `setPayload`, for a copy of the whole body.
    mutating func setBody(_ shared: SharedPayload) {
        let payloadStart: Int = shared.count - self.payload.count
        self.topic = UnsafeRawBufferPointer(rebasing: shared.bytes.prefix(self.topic.count))
        self.properties = UnsafeRawBufferPointer(rebasing: shared.bytes[..<payloadStart].suffix(self.properties.count))
        self.payload = UnsafeRawBufferPointer(rebasing: shared.bytes[payloadStart...])
        self.owner = Unmanaged.passUnretained(shared)
    }

    /// Copies the body into a `SharedPayload` if that saves memory, and the payload is not shared yet.
    ///
    /// - Returns: the new payload, which the caller must keep alive for as long as the view is used.
    @inline(__always)
    mutating func sharePayload(among receivers: @autoclosure () -> Int) -> SharedPayload? {
        guard SharedPayload.isWorthSharing(bytes: self.bodyCount, receivers: receivers()), self.owner == nil else {
            return nil
        }
        let payload: SharedPayload = SharedPayload(copying: self)
        self.setBody(payload)
        return payload
    }

    /// The message is a retransmission of one that was sent to a failed node, or has been redirected.
    @inline(__always)
    var isRetransmitted: Bool { MessageOrigin.hasEarlier(self.origin) }

    /// Whether `origin` is a `PublicationTime`, as in a queue.
    @inline(__always)
    var hasOnlyTime: Bool { self.origin.count == PublicationTime.size && self.origin[0] == 0 }

    /// Whether the topic is `$SYS` or below it. Clients may not publish to such topics, except for `ConnectionState`.
    var isSystemTopic: Bool {
        guard self.topic.count >= 4, self.topic[0] == UInt8(ascii: "$"), self.topic.prefix(4).elementsEqual("$SYS".utf8)
        else { return false }
        return self.topic.count == 4 || self.topic[4] == UInt8(ascii: "/")
    }

    /// Seconds until the message expires, rounded up; nil if it never does, 0 if it has. [MQTT-3.3.2-6]
    package func remainingExpiry(nowMilliseconds: UInt64) -> UInt32? {
        guard self.expiry != 0 else { return nil }
        guard self.expiry > nowMilliseconds else { return 0 }
        return UInt32(clamping: (self.expiry - nowMilliseconds - 1) / 1000 + 1)
    }
}
