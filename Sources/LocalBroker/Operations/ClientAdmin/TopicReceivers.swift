import Protocol

/// A client that was found by its subscriptions.
package struct TopicReceiver: Sendable {
    package var client: ClientStatus
    /// The client's filters that matched the search.
    package var filters: [String]
    /// False if the client's ACL does not let it receive the topic's messages.
    package var mayRead: Bool
    /// Whether the topic's messages are queued while the client is offline.
    package var isQueued: Bool
    /// For how long the oldest message has been waiting although the client is connected.
    package var delaySeconds: Int
}

/// The clients that receive a topic's messages, or that subscribe to a filter.
package struct TopicReceivers: Sendable {
    /// The maximum number of clients listed.
    package static let countMax = 1000

    /// The clients, sorted by identifier.
    package var clients: [TopicReceiver] = []
    /// Whether further clients were omitted.
    package var hasMore = false
}

extension Broker {
    /// The clients of this node that subscribe to a topic. All members of a share group are listed, although only one
    /// receives each message.
    ///
    /// - Parameter topic: an invalid topic has no receivers.
    package func receivers(of topic: String) async -> TopicReceivers {
        guard TopicName.isValid(topic) else { return TopicReceivers() }
        let bytes = Array(topic.utf8)
        return await self.receivers(of: bytes, countMax: TopicReceivers.countMax) { filter in
            let part = RouteTrie.sharedFilter(filter) ?? filter
            return part.withUnsafeBytes { part in
                bytes.withUnsafeBytes { TopicFilter.matches(filter: part, topic: $0) }
            }
        }
    }

    /// The clients of this node that subscribe to exactly this filter.
    package func subscribers(to filter: String) async -> TopicReceivers {
        let bytes = Array(filter.utf8)
        // Treated as a topic, a filter matches itself. Other filters match it too, so many sessions may have to be
        // checked.
        return await self.receivers(of: RouteTrie.sharedFilter(bytes) ?? bytes, isFilter: true, countMax: .max) {
            $0 == bytes
        }
    }

    /// - Parameter countMax: the maximum number of subscribers to examine.
    private func receivers(
        of topic: [UInt8],
        isFilter: Bool = false,
        countMax: Int,
        by isWanted: @escaping @Sendable ([UInt8]) -> Bool
    ) async -> TopicReceivers {
        var receivers = TopicReceivers()
        guard let found = await self.query(0, { $0.subscribers(to: topic, countMax: countMax) }) else {
            return receivers
        }
        let byShard = Dictionary(grouping: found.prefix(countMax)) { Int($0.shard) }
        for (shard, byShard) in byShard {
            receivers.clients +=
                await self.query(shard) { $0.receivers(in: byShard, reading: isFilter ? nil : topic, by: isWanted) }
                ?? []
        }
        receivers.clients.sort { $0.client.id < $1.client.id }
        receivers.hasMore = found.count > countMax || receivers.clients.count > TopicReceivers.countMax
        receivers.clients = Array(receivers.clients.prefix(TopicReceivers.countMax))
        return receivers
    }
}

extension Shard {
    /// The sessions of all shards that subscribe to a topic, up to one more than `countMax`.
    fileprivate func subscribers(to topic: [UInt8], countMax: Int) -> Set<SubscriberID> {
        self.enterTable()
        var matches = RouteMatches()
        topic.withUnsafeBytes { self.reader.match(topic: $0, into: &matches) }
        var found: Set<SubscriberID> = []
        func add(_ routes: UnsafeBufferPointer<Route>) {
            for route in routes where route.subscriber.isSession {
                guard found.count <= countMax else { return }
                found.insert(route.subscriber)
            }
        }
        for index in 0..<matches.runCount {
            add(matches[index])
            for route in matches[index] where route.subscriber.isGroup {
                let members = self.reader.members(ofGroup: route.subscriber.slot)
                add(members.present)
                add(members.offline)
            }
        }
        return found
    }

    /// - Returns: at most one more receiver than can be listed.
    fileprivate func receivers(
        in byShard: [SubscriberID],
        reading topic: [UInt8]?,
        by isWanted: ([UInt8]) -> Bool
    ) -> [TopicReceiver] {
        self.beginTick()
        var receivers: [TopicReceiver] = []
        for place in byShard where receivers.count <= TopicReceivers.countMax {
            // The session may have ended meanwhile.
            guard Int(place.slot) < self.sessions.slots.count, let session = self.sessions[slot: place.slot] else {
                continue
            }
            let filters = session.state.subscriptions.keys.filter { isWanted($0.bytes) }
            guard !filters.isEmpty, let client = self.describe(session, ClientSelection.Filter()) else { continue }
            let texts = filters.map { String(decoding: $0.bytes, as: UTF8.self) }
            let hasQoS: Bool = filters.contains { session.state.subscriptions[$0]?.options.qos != 0 }
            receivers.append(
                TopicReceiver(
                    client: client,
                    filters: texts.sorted(),
                    mayRead: topic?.withUnsafeBytes { self.mayRead($0, session) } ?? true,
                    isQueued: hasQoS || self.limits.queuesAtMostOnce,
                    delaySeconds: session.delaySeconds(on: self)
                )
            )
        }
        return receivers
    }
}
