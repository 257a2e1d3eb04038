package import LocalBroker

/// Tells a partner whether the sender holds the virtual address, and how its connections to that address have changed.
package struct AddressUpdate: ControlRequest, Equatable {
    package static let command: String = "address-update"

    package struct Response: Codable, Sendable {
        package init() {}
    }

    package var node: String
    package var isHeld: Bool
    /// The update begins a new list of connections.
    package var isFirst: Bool
    /// Connections are identified by their numbers.
    package var opened: [UInt64: VirtualClient.Endpoint] = [:]
    package var closed: [UInt64] = []
    /// The endpoints of the closed connections, some of which were too short to be reported as opened.
    package var closedEndpoints: [VirtualClient.Endpoint] = []
}

extension AddressUpdate {
    package struct Connection: Sendable {
        var endpoint: VirtualClient.Endpoint
        var isOpen: Bool
    }

    /// The open connections to the virtual address, by their numbers.
    package typealias Feed = PeerChangeFeed<UInt64, Connection>

    package init(_ page: Feed.Page, node: String, isHeld: Bool) {
        let closed = page.changed.filter { !$0.value.isOpen }
        self.init(
            node: node,
            isHeld: isHeld,
            isFirst: page.isFirst,
            opened: page.changed.compactMapValues { $0.isOpen ? $0.endpoint : nil },
            closed: closed.keys.sorted(),
            closedEndpoints: closed.values.map(\.endpoint)
        )
    }
}

extension PeerChangeFeed where Key == UInt64, Value == AddressUpdate.Connection {
    /// - Parameter endpoint: nil if the connection has ended.
    package mutating func record(_ number: UInt64, endpoint: VirtualClient.Endpoint?) {
        guard let known = endpoint ?? self[number]?.endpoint else { return }
        self.update(number, to: Value(endpoint: known, isOpen: endpoint != nil), isFinal: endpoint == nil)
    }
}

/// Asks for the connections that another host has had to the virtual address, for `node wake`.
package struct StaleConnectionsRequest: ControlRequest {
    package static let command: String = "stale-connections"

    package struct Response: Codable, Sendable {
        package var items: [VirtualClient.Endpoint]

        package init(items: [VirtualClient.Endpoint]) {
            self.items = items
        }
    }

    package init() {}
}

/// Asks for one page of the clients that are connected to the virtual address.
package struct VirtualClientsRequest: ControlRequest {
    package static let command: String = "virtual-clients"
    /// The number of clients per page, chosen so that a response fits the size limit for responses to peers.
    package static let pageSize: Int = 500

    package struct Response: Codable, Sendable {
        package var items: [VirtualClient]

        package init(items: [VirtualClient]) {
            self.items = items
        }
    }

    /// The number of the previous page's last connection.
    package var after: UInt64?

    package init(after: UInt64?) {
        self.after = after
    }
}

/// One step of `node switchover`.
package struct SwitchoverRequest: ControlRequest {
    package static let command: String = "switchover"

    package enum Step: String, Codable, Sendable {
        /// Fails unless a switchover is possible. Lists this node's clients.
        case plan
        /// Returns when the partner holds the address. Lists the clients that were disconnected.
        case move
        /// Lists the clients of the node that holds the address now.
        case observe
    }

    package struct Response: Codable, Sendable {
        package var node: String
        package var partner: String
        package var address: String
        package var clients: [VirtualClient]
        /// After `move`, the time since the clients' interruption began.
        package var elapsedMilliseconds: Int = 0

        package init(node: String, partner: String, address: String, clients: [VirtualClient]) {
            (self.node, self.partner, self.address, self.clients) = (node, partner, address, clients)
        }
    }

    package var step: Step

    package init(_ step: Step) {
        self.step = step
    }
}
