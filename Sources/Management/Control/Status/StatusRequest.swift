/// Requests a node's status. `node status --json` prints the response, which docs/reference/statistics.md describes.
///
/// Each section has a file of its own. New sections must be optional, as nodes of older releases do not have them.
package struct StatusRequest: ControlRequest {
    package static let command = "status"

    /// True if the request is a readiness check. The node takes such checks as evidence that keepalived is running.
    package var readiness: Bool?

    package init(readiness: Bool? = nil) {
        self.readiness = readiness
    }

    package struct Response: Codable, Equatable, Sendable {
        package var node: NodeSection
        package var broker: BrokerSection
        /// nil if the node stores nothing.
        package var storage: StorageSection?
        /// nil if the node is not in a cluster.
        package var gossip: GossipSection?
        /// nil if the node is not in a cluster.
        package var links: LinksSection?
        /// Nil if the node has no replica nodes and holds no replicas.
        package var replicas: ReplicasSection?
        /// This node's bridges, including those for which it is a standby; nil if it has none.
        package var bridges: [BridgesRequest.Item]?
        /// Nil without `--virtual-address`.
        package var virtualAddress: VirtualAddressSection?

        package enum CodingKeys: String, CodingKey {
            case node, broker, storage, gossip, links, replicas, bridges
            case virtualAddress = "virtual_address"
        }

        /// The text for a terminal. Parts of it may come from other nodes.
        package var text: String {
            let sections: [(any StatusSection)?] = [
                self.node, self.virtualAddress, self.broker, self.storage, self.gossip, self.links, self.replicas,
            ]
            var texts: [String] = sections.compactMap { $0?.text }
            if let bridges: [BridgesRequest.Item] = self.bridges { texts.append(BridgeText.section(bridges)) }
            return texts.joined(separator: "\n")
        }
    }
}

package protocol StatusSection: Codable, Equatable, Sendable {
    /// The text for a terminal: a heading and the lines below it.
    var text: String { get }
}

/// Turns counters into JSON.
package enum Counters {
    /// - Parameter list: counters with the names of `$SYS` topics. JSON's names have no hyphens.
    package static func json(_ list: [(name: String, count: some BinaryInteger)]) -> [String: UInt64] {
        let pairs = list.map { (String($0.name.map { $0 == "-" ? "_" : $0 }), UInt64(clamping: $0.count)) }
        return Dictionary(pairs) { first, _ in first }
    }
}
