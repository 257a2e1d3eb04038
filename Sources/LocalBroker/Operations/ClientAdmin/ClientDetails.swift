package import Protocol

/// The full details of one client and its session.
package struct ClientDetails: Sendable {
    /// The maximum number of subscriptions listed.
    package static let subscriptionsMax = 1000

    package var client: ClientStatus
    /// Nil while the client is offline.
    package var traffic: ClientTraffic?
    /// 0 if keep alive is disabled; nil while the client is offline.
    package var keepAliveSeconds: Int?
    /// How long the session outlives the connection; `UInt32.max` for ever.
    package var sessionExpirySeconds: UInt32
    package var queuedBytes: Int
    /// Messages that were sent to the client and that it has not acknowledged.
    package var unacknowledgedMessages: Int
    /// The topic of its will; nil if it has none.
    package var willTopic: String?
    package var subscriptionCount: Int
    /// Up to `subscriptionsMax` subscriptions, sorted by filter.
    package var subscriptions: [Subscription]
}

extension Broker {
    /// - Returns: nil if the client has no session here: it may be connected to another node.
    package func details(of id: String) async -> ClientDetails? {
        let clientID = ClientID(text: id)
        while let location = self.shared.directory.location(of: clientID) {
            switch await self.query(location.shard, { $0.details(of: clientID, location) }) {
            case .here(let details)?: return details
            case .elsewhere?: continue
            case nil: return nil
            }
        }
        return nil
    }
}

extension Shard {
    fileprivate func details(of clientID: ClientID, _ location: SessionShardMap.Location) -> Found<ClientDetails> {
        guard let session = self.sessions.find(clientID, location) else { return .elsewhere }
        guard let client = self.describe(session, ClientSelection.Filter()) else { return .here(nil) }
        let held = session.state.subscriptions
        var filters = Array(held.keys.prefix(ClientDetails.subscriptionsMax))
        filters.sort { $0.bytes.lexicographicallyPrecedes($1.bytes) }
        let will = session.connection?.will ?? session.delayedWill
        return .here(
            ClientDetails(
                client: client,
                traffic: self.traffic(of: session),
                keepAliveSeconds: session.connection.map { Int($0.connect.keepAlive) },
                sessionExpirySeconds: session.state.expirySeconds,
                queuedBytes: session.state.queue.byteCount,
                unacknowledgedMessages: session.state.queue.unfinishedCount,
                willTopic: will.map { String(decoding: $0.topic, as: UTF8.self) },
                subscriptionCount: held.count,
                subscriptions: filters.compactMap { filter in held[filter].map { Subscription(filter, $0) } }
            )
        )
    }
}

extension Subscription {
    /// Converts a session's subscription. Its Retain Handling option is not kept, so that has the default value.
    init(_ filter: FilterKey, _ held: HeldSubscription) {
        self.init(
            filter: String(decoding: filter.bytes, as: UTF8.self),
            maximumQoS: QoS(rawValue: held.options.qos) ?? .atMostOnce,
            noLocal: held.options.noLocal,
            retainAsPublished: held.options.retainAsPublished
        )
    }
}
