import Cluster
package import DunlinControl
import Gossip
import LocalBroker
import NIOCore
import Support
import Synchronization

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// The status of a node and its cluster links.
///
/// Its JSON encoding is the output of `node status --json`, which has more fields than this type exposes.
public struct ClusterNodeStatus: Sendable, Encodable {
    package let response: StatusRequest.Response

    /// A link to another node.
    public struct Link: Sendable, Hashable {
        /// The peer's name.
        public var name: String
        public var isConnected: Bool
        /// Whether this node's replica of the peer's subscriptions is in sync.
        public var isInSync: Bool
        /// The reason that the link is down or relayed, or `nil` if it is connected directly.
        public var reason: String?
        public var roundTripMilliseconds: Double?
        public var queuedMessages: Int
    }

    public var name: String { self.response.node.name }
    public var uptimeSeconds: Int { self.response.node.uptimeSeconds }
    /// The links to all peers, by name. A standalone node has none.
    public var links: [Link] { self.response.links?.peers.map(Link.init) ?? [] }
    /// The reasons that the node is not ready for clients. The array is empty if it is ready.
    public var readinessProblems: [String] { Readiness.obstacles(self.response) }

    public func encode(to encoder: any Encoder) throws { try self.response.encode(to: encoder) }
}

extension ClusterNodeStatus.Link {
    fileprivate init(_ peer: LinksSection.Peer) {
        self.name = peer.name
        self.isConnected = peer.state == .connected
        self.isInSync = peer.inSync
        self.reason = peer.reason
        self.roundTripMilliseconds = peer.roundTripMilliseconds
        self.queuedMessages = peer.queuedMessages
    }
}

extension ClusterNode {
    /// Whether the node has begun to serve clients. It may have stopped since.
    package var isServing: Bool { self.state.withLock(\.isServing) }

    /// Records that keepalived has checked the node's readiness.
    package func onReadinessCheck() { self.virtualAddress?.onReadinessCheck() }

    /// Whether a mismatched key or certificate excludes the node from its cluster.
    package func isRejected() async -> Bool {
        await StatusCollector.isRejected(gossip: self.gossip, cluster: self.cluster)
    }

    /// The address and port of each open listener by name, including `gossip` and `link`.
    public var addresses: [String: String] {
        let names = Set(self.configuration.broker.listeners.map(\.name))
        var addresses: [String: String] = [:]
        for name in names {
            let address = self.broker.address(ofListener: name)
            addresses[name] = address?.pathname ?? HostPortText.of(address)
        }
        addresses["gossip"] = self.gossip.map { HostPortText.of($0.advertisedAddress.host, $0.boundPort) }
        addresses["link"] = HostPortText.of(self.cluster?.linkAddress)
        return addresses.merging(self.state.withLock(\.otherAddresses)) { own, _ in own }
    }

    /// Records the address of another service of this node. Call it before the node's status is first requested.
    package func add(address: String, of name: String) {
        self.state.withLock { $0.otherAddresses[name] = address }
        self.servePeerRequests()
    }

    /// Returns the node's current status.
    ///
    /// - Throws: An error if the node has stopped.
    public func status() async throws -> ClusterNodeStatus {
        ClusterNodeStatus(response: try await self.statusCollector.respond())
    }

    /// The alerts that this node can determine without asking its peers.
    package func localAlerts(_ status: StatusRequest.Response) async -> [Alert] {
        await self.alertMonitor.localAlerts(status, of: self.statusCollector)
    }

    /// The stations, and the alert about them if there is one.
    package func stations() async throws -> (items: [Station], alert: Alert?) {
        let response: StationsRequest.Response = try await StationsRequest().respond(on: self.statusCollector)
        return (response.items, self.alertMonitor.alert(about: response))
    }

    package var statusCollector: StatusCollector {
        StatusCollector(
            identity: IdentityRequest.Response(
                name: self.name,
                release: BrokerVersion.current,
                addresses: self.addresses,
                data: self.configuration.dataDirectory
            ),
            bootEpoch: self.broker.identity.bootEpoch,
            broker: self.broker,
            cluster: self.cluster,
            gossip: self.gossip,
            bridges: { [weak self] in await self?.bridgeItems() ?? [] },
            complete: { [weak self] status in
                if self?.isLeaving == true { status.node.isLeaving = true }
                status.virtualAddress = self?.virtualAddress?.section(partners: status.linkedMembers)
            }
        )
    }
}

extension ClusterNodeConfiguration {
    /// The path of the data directory without symbolic links; nil if there is none.
    package var dataDirectory: String? {
        guard case .directory(let data) = self.broker.storage, let path = realpath(data, nil) else { return nil }
        defer { free(path) }
        return String(cString: path)
    }
}
