/// Decides whether clients should be sent to a node, for a load balancer or the manager of a virtual address.
package enum Readiness {
    package enum Finding: String, Sendable {
        case takesNoClients
        case storage
        case behind
        case rejected
        case memory
        case connections

        fileprivate var words: String {
            switch self {
            case .takesNoClients: "the node is starting or stopping and does not accept clients"
            case .storage: "storage writes are failing; see the log"
            case .memory: "the node is at its memory high-water mark and refuses new clients; see --memory-mark"
            case .connections: "the node is at its connection limit and refuses new clients; see --max-connections"
            case .behind: "the node is not in sync with any peer that started before it"
            case .rejected:
                """
                the node cannot join because its cluster key or link certificate does not match the other nodes'; \
                check --cluster-key-file, --cluster-secret and --link-tls-ca
                """
            }
        }
    }

    /// The reasons why the node is not ready; empty if it is ready.
    package static func obstacles(_ status: StatusRequest.Response) -> [String] { self.findings(status).map(\.words) }

    package static func findings(_ status: StatusRequest.Response) -> [Finding] {
        var findings: [Finding] = []
        if !status.node.acceptsClients || status.node.isLeaving == true { findings.append(.takesNoClients) }
        if let shortage = status.node.shortage.flatMap(Finding.init), !Self.servesVirtualAddress(status) {
            findings.append(shortage)
        }
        if status.storage?.failing == true { findings.append(.storage) }
        if status.node.isRejected { findings.append(.rejected) }
        // A peer that started later has no data yet that this node lacks.
        let peers = status.links?.peers.filter { $0.state != .unlinked && $0.bootEpoch < status.node.bootEpoch } ?? []
        if !peers.isEmpty, !peers.contains(where: \.inSync) { findings.append(.behind) }
        return findings
    }

    /// Whether the node may hold a virtual address and has clients. Such a node stays ready at a limit. Otherwise the
    /// address would move, the clients would fill the partner, and they would be disconnected over and over.
    ///
    /// keepalived can also be used without `--virtual-address`, so any node with a partner may hold such an address.
    private static func servesVirtualAddress(_ status: StatusRequest.Response) -> Bool {
        let mayHold: Bool = status.virtualAddress?.holders.contains(status.node.name) ?? !status.linkedMembers.isEmpty
        return mayHold && status.broker.clientsConnected > 0
    }
}
