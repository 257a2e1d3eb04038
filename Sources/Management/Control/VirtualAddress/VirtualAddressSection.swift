import Support

/// Which host holds a gateway pair's virtual address, and whether this one could take it.
package struct VirtualAddressSection: StatusSection {
    package var address: String
    /// The nodes whose hosts hold the address, among this node and its linked peers.
    package var holders: [String]
    /// The linked nodes that have not reported whether they hold the address, such as those without
    /// `--virtual-address`.
    package var unreported: [String]
    /// keepalived has recently checked the node's readiness.
    package var isKeepalivedRunning: Bool
    /// An interface that is up has an address on the virtual address's network.
    package var isInterfaceUp: Bool

    package enum CodingKeys: String, CodingKey {
        case address, holders, unreported
        case isKeepalivedRunning = "keepalived_running"
        case isInterfaceUp = "interface_up"
    }

    package init(
        address: String,
        holders: [String],
        unreported: [String],
        isKeepalivedRunning: Bool,
        isInterfaceUp: Bool
    ) {
        (self.address, self.holders, self.unreported) = (address, holders, unreported)
        (self.isKeepalivedRunning, self.isInterfaceUp) = (isKeepalivedRunning, isInterfaceUp)
    }

    package var text: String {
        let holders = self.holders.isEmpty && self.unreported.isEmpty ? ["nobody"] : self.holders
        return StatusText.section(
            "virtual address \(self.address)",
            [
                ("held by", holders.isEmpty ? "unknown" : holders.joined(separator: " and ")),
                ("keepalived", self.isKeepalivedRunning ? "running" : "not running"),
                ("interface", self.isInterfaceUp ? "up" : "down"),
            ]
        )
    }

    /// Why this host cannot hold the address; nil if it can.
    package var obstacle: String? {
        if !self.isInterfaceUp { return "it has no working interface on that network" }
        return self.isKeepalivedRunning ? nil : "keepalived is not running there"
    }

    /// Returns a node's alerts about the virtual address. Alerts that concern all linked nodes are reported only by the
    /// node whose name sorts first.
    func alerts(of node: String, partners: [String]) -> [Alert] {
        var alerts: [Alert] = []
        func report(_ kind: Alert.Kind, _ severity: Alert.Severity, _ message: String, _ advice: String) {
            alerts.append(Alert(kind, severity, node: node, subject: self.address, message, advice: advice))
        }
        if let obstacle = self.obstacle {
            report(
                .addressAtRisk,
                .warning,
                "Node \(node) cannot take or keep the virtual address \(self.address): \(obstacle).",
                "Check its network cable, and 'systemctl status keepalived'."
            )
        }
        guard !partners.contains(where: { $0 < node && !self.unreported.contains($0) }) else { return alerts }
        if self.holders.count > 1 {
            report(
                .addressConflict,
                .critical,
                "Nodes \(self.holders.joined(separator: " and ")) both hold the virtual address \(self.address).",
                "Allow VRRP (IP protocol 112) in both directions, and check $OTHER in keepalived.conf on both hosts."
            )
        } else if self.holders.isEmpty, self.unreported.isEmpty {
            report(
                .addressUnavailable,
                .critical,
                "No reachable node holds the virtual address \(self.address), so clients cannot connect to it.",
                "See 'journalctl -u keepalived' on both hosts."
            )
        }
        return alerts
    }
}

extension StatusRequest.Response {
    /// The other members to which this node has an open link.
    package var linkedMembers: [String] {
        (self.links?.peers ?? []).filter { $0.state == .connected && !$0.name.isPromotedReplicaName }.map(\.name)
    }

    /// Why this node must not be given the virtual address now; nil if it can take it.
    package func obstacle(toHolding address: String) -> String? {
        guard let section = self.virtualAddress, section.address == address else {
            return "it runs without --virtual-address \(address)"
        }
        return section.obstacle ?? Readiness.obstacles(self).first
    }

    /// Whether the node has all the in-sync replicas that it should have, and at least one.
    package var isReplicated: Bool {
        self.replicas.map { $0.replicaNodes.count(where: \.inSync) >= max(1, $0.wanted) } ?? false
    }
}
