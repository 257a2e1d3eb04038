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

    /// The size of the properties and the payload, which together can become a `SharedPayload`.
    @inline(__always)
    var bodyCount: Int { self.properties.count &+ self.payload.count }

    /// Divides the message into a view without the shared bytes, and those bytes. Properties that were changed for a
    /// receiver stay in the view.
    ///
    /// - Parameter hasProperties: false to keep the properties out of the shared bytes in any case.
    func split(hasProperties: Bool = true) -> (rest: MessageView, shared: SharedPayload)? {
        guard let owner: SharedPayload = self.sharedPayload else { return nil }
        let empty = UnsafeRawBufferPointer(start: nil, count: 0)
        var rest: MessageView = self
        (rest.payload, rest.owner) = (empty, nil)
        guard hasProperties, self.properties.baseAddress == owner.bytes.baseAddress, self.bodyCount == owner.count
        else {
            return (rest, owner.suffix(self.payload.count))
        }
        rest.properties = empty
        return (rest, owner)
    }

    /// Points the view at shared bytes, which the caller must keep alive for as long as the view is used.
    ///
    /// - Parameter propertiesCount: how many of the bytes are properties. If none are, the view keeps its own.
    mutating func setPayload(_ shared: SharedPayload, propertiesCount: Int = 0) {
        if propertiesCount > 0 { self.properties = UnsafeRawBufferPointer(rebasing: shared.bytes[..<propertiesCount]) }
        self.payload = UnsafeRawBufferPointer(rebasing: shared.bytes[propertiesCount...])
        self.owner = Unmanaged.passUnretained(shared)
    }

    /// Copies the payload into a `SharedPayload` if that saves memory, and the payload is not shared yet.
    ///
    /// - Returns: the new payload, which the caller must keep alive for as long as the view is used.
    @inline(__always)
    mutating func sharePayload(among receivers: @autoclosure () -> Int) -> SharedPayload? {
        guard SharedPayload.isWorthSharing(bytes: self.bodyCount, receivers: receivers()), self.owner == nil else {
            return nil
        }
        let payload: SharedPayload = SharedPayload(copying: self)
        self.setPayload(payload, propertiesCount: self.properties.count)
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
