import Dunlin

/// A gateway for a site with a cellular uplink and a memory card. Its certificates are in the current directory.
///
///     swift run Uplink remote mqtts://hq.example.org
///     swift run Uplink repair copy-of-uplink-data
enum RemoteSite {
    /// Runs the subcommand that the arguments name. Returns `false` if they name none.
    static func run(_ arguments: [String]) async throws -> Bool {
        guard arguments.count == 2 else { return false }
        switch arguments[0] {
        case "remote": try await Self.serve(headquarters: arguments[1])
        case "repair": try await Self.repair(directory: arguments[1])
        default: return false
        }
        return true
    }

    private static func serve(headquarters: String) async throws {
        var configuration = ClusterNodeConfiguration()
        configuration.broker = Self.broker()
        configuration.bridges = [Self.bridge(to: headquarters)]
        configuration.linkCertificates = .init(
            certificateFile: "node.crt",
            privateKeyFile: "node.key",
            caFile: "ca.crt"
        )
        configuration.gossipProfile = .wan
        configuration.drainNotice = .seconds(5)
        configuration.drain = .seconds(10)
        configuration.failoverReplayFilters = ["commands/#"]
        configuration.failoverReplay = .seconds(300)

        let node = try await ClusterNode.start(configuration)
        let status = try await node.status()
        for problem in status.readinessProblems { print("not ready:", problem) }
        for link in status.links where !link.isInSync { print("not in sync with", link.name) }
        try await node.run()
    }

    private static func broker() -> BrokerConfiguration {
        var tls = BrokerConfiguration.Listener.TLSOptions(certificateFile: "node.crt", privateKeyFile: "node.key")
        tls.caFile = "ca.crt"
        var broker = BrokerConfiguration()
        broker.listeners = [.init(host: "0.0.0.0", port: 8883, tls: tls)]

        // Devices connect slowly and sleep for long periods.
        broker.connectTimeout = .seconds(30)
        broker.maximumKeepAliveInterval = .seconds(20 * 60)
        broker.maximumSessionExpiryInterval = .seconds(30 * 86_400)
        broker.failoverWillDelay = .seconds(120)
        broker.flapLimit = .init(connects: 10, within: .seconds(60), holdOff: .seconds(300))

        // Fewer writes extend the life of the memory card.
        broker.storage = .directory("uplink-data")
        broker.storageSync = .every(.seconds(1))
        broker.writeDelay = .milliseconds(250)
        broker.refusalDelay = .seconds(60)

        // The CPU is slow.
        broker.systemInterval = .seconds(60)
        broker.hooks.timeout = .seconds(20)
        broker.access.decisionTimeout = .seconds(20)
        broker.access.decisionCache = .seconds(600)
        return broker
    }

    private static func bridge(to address: String) -> BridgeConfiguration {
        var bridge = BridgeConfiguration(
            name: "hq",
            to: [address],
            clientID: "gateway-7",
            outgoing: ["plant/#"],
            incoming: ["commands/#"]
        )
        bridge.caFile = "ca.crt"
        bridge.keepAlive = .seconds(240)
        bridge.sessionExpiry = .seconds(14 * 86_400)
        bridge.queueAge = .seconds(3 * 86_400)
        bridge.maximumRetry = .seconds(300)
        bridge.acknowledgementTimeout = .seconds(120)
        return bridge
    }

    /// Recovers the readable values in a copy of a data directory.
    private static func repair(directory: String) async throws {
        let storage = try await SQLiteStorage.open(directory: directory)
        if let corruption: SQLiteStorage.Corruption = storage.corruption {
            print("\(corruption.reason); recovered \(corruption.recoveredValues) values from \(corruption.path)")
        }
        try await storage.close()
    }
}
