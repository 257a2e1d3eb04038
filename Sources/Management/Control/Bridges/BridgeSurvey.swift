import Cluster

/// Every node's response to `BridgesRequest`, from which `node bridges` and `node check` are computed.
package struct BridgeSurvey: Sendable {
    package typealias Item = BridgesRequest.Item

    private let node: String
    /// The items of each node that responded, by node name.
    private var reports: [String: [Item]]
    private var missing: [UnavailableNode] = []

    init(node: String, items: [Item], peers: [PeerResult<BridgesRequest>]) {
        self.node = node
        self.reports = [node: items]
        for peer in peers {
            if let reason = peer.failure { self.missing.append(UnavailableNode(name: peer.node, reason: reason)) }
            self.reports[peer.node] = peer.body?.items
        }
    }

    /// Asks this node and all its peers.
    package static func take(from status: StatusCollector) async -> BridgeSurvey {
        let peers = await status.cluster?.send(BridgesRequest()) ?? []
        return BridgeSurvey(node: status.identity.name, items: await status.bridges(), peers: peers)
    }

    /// The items grouped by bridge in alphabetical order. Each group starts with the most active node.
    private var bridges: [[Item]] {
        let items: [Item] = self.reports.values.joined().sorted { ($0.rank, $0.node) < ($1.rank, $1.node) }
        let groups: [String: [Item]] = Dictionary(grouping: items, by: \.name)
        return groups.sorted { $0.key < $1.key }.map(\.value)
    }

    /// Every node's item for one bridge, starting with the most active node.
    package func items(of name: String) -> [Item] { self.bridges.first { $0[0].name == name } ?? [] }

    /// One item per bridge.
    package var list: BridgeListRequest.Response {
        BridgeListRequest.Response(node: self.node, items: self.bridges.map(Self.summary), nodes: self.missing)
    }

    private static func summary(of group: [Item]) -> Item {
        var item: Item = group[0].published
        if item.state == .standby {
            item.state = .connecting
            item.error = item.error ?? "no responding node runs this bridge; if this persists, check its \"nodes\" key"
        }
        // Part of the queue can be on another node during a takeover or after a partition.
        for other in group.dropFirst() {
            item.queuedMessages &+= other.queuedMessages
            item.queuedBytes &+= other.queuedBytes
            if let count: Int = other.deadLetters { item.deadLetters = (item.deadLetters ?? 0) &+ count }
        }
        return item
    }

    /// The responding nodes whose settings for a bridge differ from those of its most active node.
    package var differences: [CheckRequest.Difference] {
        let nodes: [String] = self.reports.keys.sorted()
        return self.bridges.flatMap { (group: [Item]) -> [CheckRequest.Difference] in
            let reference: Item = group[0]
            guard reference.state != .orphaned else { return [] }
            return nodes.compactMap { (node: String) -> CheckRequest.Difference? in
                let message: String
                if let item: Item = group.first(where: { $0.node == node && $0.state != .orphaned }) {
                    guard item.fingerprint != reference.fingerprint else { return nil }
                    message = "bridge \(reference.name) has different settings on \(node) and \(reference.node)"
                } else {
                    message = "bridge \(reference.name) is configured on \(reference.node) but not on \(node)"
                }
                return CheckRequest.Difference(kind: .bridge, node: node, other: reference.node, message: message)
            }
        }
    }
}

extension BridgesRequest.Item {
    /// The sort order of a bridge's nodes: the more active the node is for the bridge, the lower its rank.
    fileprivate var rank: Int {
        switch self.state {
        case .connected: 0
        case .connecting: 1
        case .standby: self.holdsSession == true ? 2 : 3
        case .orphaned: 4
        }
    }
}
