import DunlinControl
import Support

/// Whether a node may be stopped now, and what would happen to its clients. This type performs no I/O.
struct DrainAssessment: Encodable, Equatable, Sendable {
    var node: String
    var possible: Bool
    /// The reasons against stopping the node; empty if there are none.
    var reasons: [String] = []
    /// The number of connected clients. `offline` is the number of offline clients with a session on this node.
    var clients: Int
    var offline: Int
    /// The other nodes that accept clients.
    var servers: [String]

    private enum CodingKeys: String, CodingKey {
        case node, possible, reasons, clients
        case offline = "away"
        case servers
    }

    /// - Parameters:
    ///   - others: the nodes that have responded.
    ///   - missing: the names of the nodes that have not responded.
    init(of status: StatusRequest.Response, others: [StatusRequest.Response], missing: [String]) {
        let name = status.node.name
        self.node = name
        self.clients = status.broker.clientsConnected
        self.offline = status.broker.clientsDisconnected
        self.servers = others.filter(\.node.acceptsClients).map(\.node.name)
        if self.servers.isEmpty { self.reasons.append("no other node is accepting clients") }
        for other in missing { self.reasons.append("\(other.nodeDisplayName) is not responding") }
        for other in others where !other.node.acceptsClients {
            self.reasons.append("\(other.node.name) is starting or stopping and does not accept clients")
        }
        for peer in status.links?.peers ?? [] where !missing.contains(peer.name) {
            if peer.state != .connected {
                self.reasons.append("there is no link between \(name) and \(peer.name.nodeDisplayName)")
            } else if !peer.inSync {
                self.reasons.append("\(peer.name.nodeDisplayName) and \(name) are not yet in sync")
            }
        }
        self.possible = self.reasons.isEmpty
    }
}
