import LocalBroker

/// A broker that validates orders, and prints when clients connect and disconnect.
///
///     swift run Orders
///     mosquitto_sub -t 'orders/#' -F '%t %p %P'
///     mosquitto_pub -V 5 -q 1 -t orders/bolts -m 100
///     mosquitto_pub -V 5 -q 1 -t orders/bolts -m many      # is refused
@main struct Orders {
    static func main() async throws {
        let stock = Stock(["bolts": 1000, "nuts": 500])
        var configuration = BrokerConfiguration()
        configuration.listeners = [.init(host: "127.0.0.1", port: 1883)]
        configuration.hooks.publish = PublishHook(topics: ["orders/+"]) { message, client in
            guard let count = Int(message.text) else { return .refuse(.payloadFormatInvalid) }
            let left = await stock.take(count, of: String(message.topic.dropFirst("orders/".count)))
            guard let left else { return .refuse(.quotaExceeded) }
            message[userProperty: "customer"] = client.clientID
            message[userProperty: "left"] = "\(left)"
            return .accept
        }
        // Only the application may subscribe to all topics.
        configuration.hooks.subscribe = { wanted, _ in wanted.filter == "#" ? .refuse(.notAuthorized) : .accept }

        try await Broker.withBroker(configuration) { broker in
            for await event in broker.events([.connected, .disconnected]) { print(event) }
        }
    }
}

/// The remaining stock of each article.
actor Stock {
    private var counts: [String: Int]

    init(_ counts: [String: Int]) {
        self.counts = counts
    }

    /// - Returns: the remaining stock; nil if there is not enough.
    func take(_ count: Int, of article: String) -> Int? {
        guard count > 0, let left = self.counts[article], left >= count else { return nil }
        self.counts[article] = left - count
        return left - count
    }
}
