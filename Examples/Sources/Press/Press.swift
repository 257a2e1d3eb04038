import DunlinClient

/// A machine that receives orders from a broker and reports their completion. The broker queues the orders that arrive
/// while the machine is off.
///
///     swift run Press gateway-1 gateway-2
///     mosquitto_pub -h gateway-1 -q 1 -t orders/press-4 -m "100 bolts"
@main struct Press {
    static func main() async throws {
        let servers = try CommandLine.arguments.dropFirst().map { text throws(MQTTError) in try ServerAddress(text) }
        var configuration = MQTTClientConfiguration(servers: servers, clientID: "press-4")
        configuration.session = .persistent(expiry: .seconds(86_400))
        try await MQTTClient.withClient(configuration) { client in
            try await client.subscribe(to: "orders/press-4", options: .init(keepsSubscription: true)) { orders in
                print("ready")
                for try await order in orders {
                    print("pressing", order.text)
                    // If the program exits before this is acknowledged, the broker redelivers the order.
                    try await client.publish(Message("done/press-4", order.text, qos: .atLeastOnce))
                }
            }
        }
    }
}
