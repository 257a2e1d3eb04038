/// The state of a share group's offline members on another node.
package enum OfflineMembers: UInt8, Sendable {
    case none = 0
    case waiting = 1
    /// The members' node is itself unreachable, and may return.
    case unreachable = 2
    /// The members' sessions have migrated away from that node, which may know where they are now.
    case departed = 3
}

/// The combined interest of one node's sessions in a filter.
package struct RouteInterest: Hashable, Sendable {
    /// The highest QoS that any of the sessions wants.
    package var qos: UInt8
    /// Whether a persistent session subscribes at QoS 1 or 2. It must receive every message that was acknowledged to
    /// its publisher.
    package var isPersistent: Bool
    /// For a share group: about how many members have connected clients.
    package var online: UInt32
    package var offline: OfflineMembers

    package init(qos: UInt8, isPersistent: Bool = false, online: UInt32 = 0, offline: OfflineMembers = .none) {
        self.qos = qos
        self.isPersistent = isPersistent
        self.online = online
        self.offline = offline
    }

    /// The member count that is announced to peers: exact up to 15, and above that rounded down to four significant
    /// bits. Peers therefore need no update for every client that connects or disconnects in a large group.
    static func reported(_ count: Int) -> UInt32 {
        guard count > 15 else { return UInt32(count) }
        let droppedBits = Int.bitWidth - count.leadingZeroBitCount - 4
        return UInt32(clamping: (count >> droppedBits) << droppedBits)
    }
}

/// A change in the combined subscriptions of this node's sessions. Peers' routes do not count.
package struct RouteChange: Sendable, Equatable {
    /// An ordinary filter, or a share group's whole filter including `$share/…`.
    package var filter: [UInt8]
    /// `nil` if no session is subscribed any more.
    package var interest: RouteInterest?

    /// The highest QoS that a session wants.
    package var qos: UInt8? { self.interest?.qos }

    package init(filter: [UInt8], interest: RouteInterest?) {
        self.filter = filter
        self.interest = interest
    }

    package init(filter: [UInt8], qos: UInt8?) {
        self.init(filter: filter, interest: qos.map { RouteInterest(qos: $0) })
    }
}

/// One change of the routing table. Filters must be valid ([MQTT-4.7.1-1], [MQTT-4.7.1-2]); the caller has checked
/// them.
package enum RouteOperation: Sendable {
    /// Adds this subscriber's route at the filter, or replaces it [MQTT-3.8.4-3]. A filter that begins with `$share/`
    /// is a shared subscription: the subscriber becomes a member of its group.
    case subscribe(filter: [UInt8], Route)
    /// Removes the subscriber's route at the filter, if there is one.
    case unsubscribe(filter: [UInt8], SubscriberID)
    /// A session has moved to another shard: the route changes its subscriber and keeps its options.
    case retarget(filter: [UInt8], from: SubscriberID, to: SubscriberID)
    /// A member of a shared subscription has gone offline, or has reconnected.
    case setOffline(filter: [UInt8], SubscriberID, Bool)
    /// Some of a peer's filters have changed.
    case updatePeer(SubscriberID, [RouteChange])
    /// Replaces all of the peer's routes. Readers see either the old or the new set, except in a single-copy table,
    /// where they may see a mixture while the slices are applied.
    case replacePeer(SubscriberID, [RouteChange])
    /// Removes every route of the peer.
    case removePeer(SubscriberID)
}
