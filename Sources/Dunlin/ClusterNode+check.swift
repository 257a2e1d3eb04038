import Cluster
import Gossip
import LocalBroker

/// Checks everything that a start needs from its host, without starting.
extension ClusterNode {
    /// Checks the settings, their files and the data directory. Changes nothing.
    ///
    /// - Throws: the error that a start would fail with.
    package static func check(_ requested: ClusterNodeConfiguration) async throws {
        let configuration: ClusterNodeConfiguration = try requested.withSafeClusterPorts()
        try configuration.validate()
        let secrets = try ClusterSecurity(configuration).readAtStart(logger: configuration.logger)
        let name = configuration.name ?? Self.defaultName(bind: configuration.bindHost)
        try configuration.checkBridgeFiles(node: name)
        try await Broker.check(configuration.brokerConfiguration(defaultName: name))
        guard let port = configuration.gossipPort else { return }
        do {
            try await GossipNode.check(
                configuration.gossipConfiguration(
                    name: name,
                    port: port,
                    keyRing: secrets.keyRing,
                    tags: [:],
                    bootEpoch: 0
                )
            )
        } catch {
            throw ClusterNodeError(error) ?? error
        }
    }

    /// Checks addresses and ports by opening each for a moment.
    ///
    /// - Parameters:
    ///   - ports: ports that may be in use now, because they will be free when the node starts.
    ///   - sockets: Unix sockets that may be in use now, for the same reason.
    /// - Throws: the error that a start would fail with.
    package static func checkListeners(
        _ requested: ClusterNodeConfiguration,
        skipping ports: Set<Int> = [],
        sockets: Set<String> = []
    ) async throws {
        let configuration: ClusterNodeConfiguration = try requested.withSafeClusterPorts()
        let host = configuration.linkHost
        if configuration.hasLinks, let port = configuration.linkPort,
            let reason = await ListenFailure.reason(host: host, port: ports.contains(port) ? 0 : port)
        {
            throw ClusterNodeError(
                .cannotListen,
                ClusterError.cannotListen(host: host, port: port, reason: reason).description
            )
        }
        for listener in configuration.broker.listeners {
            if let path = listener.socketPath {
                try await ListenerSocket.check(path, mayBeInUse: sockets.contains(path))
                continue
            }
            let port = ports.contains(listener.port) ? 0 : listener.port
            try await ListenerAddresses.check(listener, port: port)
        }
        guard let port = configuration.gossipPort else { return }
        do {
            try await GossipNode.checkSockets(
                host: configuration.gossipHost,
                port: port,
                isPortSkipped: ports.contains(port)
            )
        } catch {
            throw ClusterNodeError(error) ?? error
        }
    }

    /// A port on which a node listens.
    package struct ListeningPort: Sendable {
        /// The name in the `ready` line.
        package let name: String
        package let host: String
        package let port: Int

        package init(name: String, host: String, port: Int) {
            self.name = name
            self.host = host
            self.port = port
        }
    }

    /// Opens each port for a moment, and returns those that another socket has. Other failures are ignored.
    package static func portsInUse(_ requested: ClusterNodeConfiguration) async -> [ListeningPort] {
        let configuration: ClusterNodeConfiguration = (try? requested.withSafeClusterPorts()) ?? requested
        var taken: [ListeningPort] = []
        for listener in configuration.broker.listeners where listener.socketPath == nil {
            do {
                try await ListenerAddresses.check(listener, port: listener.port)
            } catch {
                guard case .cannotListen(_, _, ListenFailure.inUse)? = error as? BrokerError else { continue }
                taken.append(ListeningPort(name: listener.name, host: listener.host, port: listener.port))
            }
        }
        if let port = configuration.gossipPort {
            do {
                try await GossipNode.checkSockets(host: configuration.gossipHost, port: port, isPortSkipped: false)
            } catch {
                if case .portInUse? = error as? GossipError {
                    taken.append(ListeningPort(name: "gossip", host: configuration.gossipHost, port: port))
                }
            }
        }
        if configuration.hasLinks, let port = configuration.linkPort,
            await ListenFailure.reason(host: configuration.linkHost, port: port) == ListenFailure.inUse
        {
            taken.append(ListeningPort(name: "link", host: configuration.linkHost, port: port))
        }
        return taken
    }
}
