import Dunlin

/// A gateway that bridges its plant's topics to a central broker. Unsent messages are stored in "uplink-data".
///
///     swift run Uplink mqtts://hq.example.org
@main struct Uplink {
    static func main() async throws {
        if try await RemoteSite.run(Array(CommandLine.arguments.dropFirst())) { return }
        var configuration = ClusterNodeConfiguration()
        configuration.broker.storage = .directory("uplink-data")
        configuration.bridges = [
            BridgeConfiguration(
                name: "hq",
                to: Array(CommandLine.arguments.dropFirst()),
                clientID: "gateway-7",
                outgoing: [BridgeRule("plant/#", as: "site7/#")],
                incoming: ["commands/#"]
            )
        ]
        let node: ClusterNode = try await ClusterNode.start(configuration)
        for bridge in await node.bridges() { print(bridge.name, bridge.state, bridge.queuedMessages) }
        try await node.run()
    }
}
