/// The options of one subscription, packed as the routes carry them.
package struct SubscriptionOptions: Hashable, Sendable {
    /// Bits 0–1 hold the QoS. Bits 2 to 7 are `noLocal`, `retainAsPublished`, `isStored`, `isPersistent`,
    /// `needsNoRepeated` and `isBridge`.
    package var rawValue: UInt8

    package init(rawValue: UInt8) {
        self.rawValue = rawValue
    }

    package init(qos: UInt8, noLocal: Bool = false, retainAsPublished: Bool = false) {
        assert(qos <= 2, "QoS 3 does not exist [MQTT3-3.8.3-4]")
        self.rawValue = qos & 0b11 | (noLocal ? 0b100 : 0) | (retainAsPublished ? 0b1000 : 0)
    }

    /// The options of a peer's route.
    init(_ interest: RouteInterest) {
        self.init(qos: min(interest.qos, 2))
        self.isPersistent = interest.isPersistent
    }

    /// The highest QoS at which the subscriber wants messages.
    package var qos: UInt8 { self.rawValue & 0b11 }

    /// The subscriber does not want its own messages. [MQTT-3.8.3-3]
    package var noLocal: Bool { self.rawValue & 0b100 != 0 }

    /// The subscriber gets the RETAIN flag as it was published. [MQTT-3.3.1-13]
    package var retainAsPublished: Bool { self.rawValue & 0b1000 != 0 }

    /// Messages at QoS 1 and 2 must be stored for this subscriber before they are acknowledged.
    var isStored: Bool {
        get { self.rawValue & 0b1_0000 != 0 }
        set { self.rawValue = self.rawValue & ~0b1_0000 | (newValue ? 0b1_0000 : 0) }
    }

    /// The session outlives its connection. For a peer, at least one of its subscribed sessions does.
    var isPersistent: Bool {
        get { self.rawValue & 0b10_0000 != 0 }
        set { self.rawValue = self.rawValue & ~0b10_0000 | (newValue ? 0b10_0000 : 0) }
    }

    /// A copy of the session's `SessionState.needsNoRepeated`.
    var needsNoRepeated: Bool {
        get { self.rawValue & 0b100_0000 != 0 }
        set { self.rawValue = self.rawValue & ~0b100_0000 | (newValue ? 0b100_0000 : 0) }
    }

    /// Whether the session may lack a message that a publisher sent to an earlier broker process and now retransmits. A
    /// persistent session may have migrated here since, or may be new because its client's old session could not be
    /// found. False for a non-persistent session, because its client may have received the message over an earlier
    /// connection.
    var mayMissRepeated: Bool { self.isPersistent && !self.needsNoRepeated }
}

/// One receiver of one filter. Sixteen bytes, so that the receivers of a filter are walked as a plain array.
package struct Route: Hashable, Sendable {
    package var subscriber: SubscriberID
    /// The MQTT 5 subscription identifier, 0 for none. For a peer in a share group: the number of its members with
    /// connected clients.
    package var subscriptionIdentifier: UInt32
    package var options: SubscriptionOptions
    /// 1 if the route is in the new set while all routes of a peer are being replaced. It is always 0 in a published
    /// table.
    var mark: UInt8 = 0
    /// For a member of a share group, the subscription's number in the session's `ShareNumbers`. For a peer in a group,
    /// the raw value of its `OfflineMembers`. Otherwise 0.
    package var share: UInt16 = 0

    package init(
        subscriber: SubscriberID,
        options: SubscriptionOptions,
        subscriptionIdentifier: UInt32 = 0,
        share: UInt16 = 0
    ) {
        self.subscriber = subscriber
        self.subscriptionIdentifier = subscriptionIdentifier
        self.options = options
        self.share = share
    }

    /// The route of a peer, for an ordinary filter or for its members of a share group.
    init(peer: SubscriberID, _ interest: RouteInterest) {
        self.init(
            subscriber: peer,
            options: SubscriptionOptions(interest),
            subscriptionIdentifier: interest.online,
            share: UInt16(interest.offline.rawValue)
        )
    }

    /// For a peer in a share group: the number of its connected members.
    var online: UInt32 { self.subscriptionIdentifier }
    var offline: OfflineMembers { OfflineMembers(rawValue: UInt8(truncatingIfNeeded: self.share)) ?? .none }

    /// This route as it applies while the peer is unreachable.
    var unreachable: Route {
        guard self.offline != .departed else { return self }
        var route = self
        route.subscriptionIdentifier = 0
        route.share = UInt16(OfflineMembers.unreachable.rawValue)
        return route
    }
}
