import Dunlin
import Logging
import ServiceLifecycle

/// A cluster node that runs alongside an application's other services. Start it on several hosts, or let it join hosts
/// that run the `node` command:
///
///     swift run Member 10.0.0.2 10.0.0.3
@main struct Member {
    static func main() async throws {
        var configuration = ClusterNodeConfiguration(join: Array(CommandLine.arguments.dropFirst()))
        configuration.replicas = 1
        let node = try await ClusterNode.start(configuration)
        print("accepting clients as", node.name, node.addresses)
        let group = ServiceGroup(
            services: [Heartbeat(node: node), node],
            gracefulShutdownSignals: [.sigterm, .sigint],
            logger: Logger(label: "member")
        )
        try await group.run()
    }
}

/// Publishes this node's member list every second, to the clients of all nodes.
struct Heartbeat: Service {
    let node: ClusterNode

    func run() async throws {
        try await cancelWhenGracefulShutdown {
            while true {
                let names = await self.node.members().map(\.name)
                try await self.node.broker.publish(Message("nodes/\(self.node.name)", names.joined(separator: " ")))
                try await Task.sleep(for: .seconds(1))
            }
        }
    }
}
