@testable import LocalBroker

func sessionID(_ slot: UInt32, shard: UInt16 = 0) -> SubscriberID {
    SubscriberID(shard: shard, slot: slot, kind: .session)
}

func peerID(_ slot: UInt32) -> SubscriberID {
    SubscriberID(shard: 0, slot: slot, kind: .peer)
}

func octets(_ text: String) -> [UInt8] {
    [UInt8](text.utf8)
}

extension RouteOperation {
    static func add(_ filter: String, _ subscriber: SubscriberID, qos: UInt8 = 0) -> RouteOperation {
        .subscribe(filter: octets(filter), Route(subscriber: subscriber, options: SubscriptionOptions(qos: qos)))
    }

    static func drop(_ filter: String, _ subscriber: SubscriberID) -> RouteOperation {
        .unsubscribe(filter: octets(filter), subscriber)
    }
}

extension RouteChange {
    init(_ filter: String, _ qos: UInt8?) {
        self.init(filter: octets(filter), qos: qos)
    }
}

extension RoutingReader {
    /// The routes for the topic, one for each matching filter, in a stable order. The reader must have entered the
    /// table.
    func routes(_ topic: String) -> [Route] {
        var matches = RouteMatches()
        octets(topic).withUnsafeBytes { self.match(topic: $0, into: &matches) }
        var routes: [Route] = []
        for run in 0..<matches.runCount {
            routes.append(contentsOf: matches[run])
        }
        precondition(routes.count == matches.routeCount)
        return routes.sorted {
            ($0.subscriber.rawValue, $0.options.rawValue) < ($1.subscriber.rawValue, $1.options.rawValue)
        }
    }

    /// Enters the table, matches the topic, and leaves.
    func look(_ topic: String) -> [Route] {
        self.enter()
        defer { self.leave() }
        return self.routes(topic)
    }

    func subscribers(_ topic: String) -> [SubscriberID] {
        self.look(topic).map(\.subscriber)
    }
}

/// A naive implementation of topic matching (MQTT section 4.7), for comparison with the routing table.
func naiveMatch(filter: String, topic: String) -> Bool {
    naiveMatch(filter: naiveLevels(filter), topic: naiveLevels(topic))
}

func naiveLevels(_ text: String) -> [[UInt8]] {
    text.utf8.split(separator: 0x2f, omittingEmptySubsequences: false).map { [UInt8]($0) }
}

func naiveMatch(filter: [[UInt8]], topic: [[UInt8]]) -> Bool {
    if topic[0].first == 0x24, filter[0] == [0x23] || filter[0] == [0x2b] {
        return false
    }
    for (index, level) in filter.enumerated() {
        if level == [0x23] {
            return true
        }
        guard index < topic.count, level == [0x2b] || level == topic[index] else {
            return false
        }
    }
    return filter.count == topic.count
}
