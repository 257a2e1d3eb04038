import Support

/// Asks a node to send its clients to other nodes and stop.
package struct DrainRequest: ControlRequest {
    package static let command = "drain"

    package init() {}

    package struct Response: Codable, Equatable, Sendable {
        package var node: String
        /// How many clients are connected.
        package var clients: Int
        /// The number of nodes to which the clients are redirected.
        package var servers: Int

        package init(node: String, clients: Int, servers: Int) {
            self.node = node
            self.clients = clients
            self.servers = servers
        }

        package var text: String {
            let clients: String = self.clients == 1 ? "1 client" : "\(self.clients) clients"
            let nodes: String = self.servers == 1 ? "1 other node" : "\(self.servers) other nodes"
            let action: String = self.servers == 0 ? "disconnecting \(clients)" : "redirecting \(clients) to \(nodes)"
            return "\(self.node) is \(action) and shutting down\n"
        }
    }
}

/// Asks how a node's drain has ended, for `node drain`.
package struct HandoverRequest: ControlRequest {
    package static let command: String = "handover"

    package struct Response: Codable, Equatable, Sendable {
        /// How many persistent sessions are on the node.
        package var sessions: Int
        /// Whether the node has stopped migrating sessions.
        package var isOver: Bool
        /// The time over which the node is configured to spread the disconnections.
        package var plannedSeconds: Int = 0

        package init(sessions: Int, isOver: Bool) {
            self.sessions = sessions
            self.isOver = isOver
        }
    }

    package init() {}

    package static func failure(sessions count: Int) -> String {
        """
        \(count) persistent session\(count == 1 ? "" : "s") did not move to another node; keep this node's data directory \
        until '\(ProgramName.current) check' passes on another node, or start the node and drain it again
        """
    }
}
