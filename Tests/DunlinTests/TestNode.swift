import Dunlin
import Logging

extension ClusterNodeConfiguration {
    /// A node on loopback with free ports, so that it meets no other test's nodes.
    static func test(_ name: String, join: [String] = []) -> ClusterNodeConfiguration {
        var node = ClusterNodeConfiguration(join: join)
        node.name = name
        node.bindHost = "127.0.0.1"
        node.gossipPort = 0
        node.linkPort = 0
        node.gossipProfile = .local
        node.drain = .zero
        node.broker.listeners = [.init(host: "127.0.0.1", port: 0)]
        node.broker.shards = 1
        node.logger.logLevel = .error
        node.linkLogger.logLevel = .error
        node.gossipLogger.logLevel = .error
        node.broker.logger.logLevel = .error
        return node
    }
}
