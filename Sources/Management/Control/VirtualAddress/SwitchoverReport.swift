package import LocalBroker
import Support

/// Records which clients have reconnected after a switchover. `node switchover --json` prints this report. This type
/// performs no I/O and reads no clock.
package struct SwitchoverReport: Encodable, Sendable {
    package enum State: String, Encodable, Sendable {
        case returned, missing
        /// The client has reconnected, but has none of its earlier subscriptions.
        case notSubscribed = "not_subscribed"
    }

    package struct Client: Encodable, Sendable {
        package var id: String
        package var user: String?
        package var address: String
        package var state: State = .missing
        /// The time from the start of the interruption to the client's first new connection.
        package var seconds: Double?
    }

    private enum CodingKeys: String, CodingKey {
        case node, holder, address, clients
    }

    private static let namedMax: Int = 20

    package let node: String
    package let holder: String
    package let address: String
    package private(set) var clients: [Client]
    private let before: [VirtualClient]

    /// - Parameter moved: the response to `SwitchoverRequest.Step.move`.
    package init(_ moved: SwitchoverRequest.Response) {
        (self.node, self.holder, self.address, self.before) = (moved.node, moved.partner, moved.address, moved.clients)
        self.clients = moved.clients.map { Client(id: $0.id, user: $0.user, address: $0.endpoint.host) }
    }

    package var returnedCount: Int { self.clients.count { $0.state == .returned } }
    package var isComplete: Bool { self.returnedCount == self.clients.count }

    /// Matches the new holder's clients by user and client ID. Those with new IDs are matched by user and address.
    ///
    /// - Parameter elapsedMilliseconds: the time since the interruption began.
    package mutating func observe(_ connected: [VirtualClient], elapsedMilliseconds: Int) {
        let known = Set(self.before.map { [$0.user, $0.id] })
        let named = Dictionary(connected.map { ([$0.user, $0.id], $0) }) { first, _ in first }
        // Among the clients of one host, subscribers are matched with subscribers first.
        var unnamed = Dictionary(
            grouping: connected.filter { !known.contains([$0.user, $0.id]) }.sorted {
                $0.subscriptions < $1.subscriptions
            }
        ) { [$0.user, $0.endpoint.host] }
        for index in self.before.indices.sorted(by: { self.before[$0].subscriptions > self.before[$1].subscriptions }) {
            let old = self.before[index]
            guard let new = named[[old.user, old.id]] ?? unnamed[[old.user, old.endpoint.host]]?.popLast(),
                self.clients[index].state != .returned
            else { continue }
            self.clients[index].state = old.subscriptions > 0 && new.subscriptions == 0 ? .notSubscribed : .returned
            let milliseconds = max(0, elapsedMilliseconds - new.connectedMilliseconds)
            self.clients[index].seconds = self.clients[index].seconds ?? Double(milliseconds / 10) / 100
        }
    }

    package var text: String {
        let times = self.clients.compactMap(\.seconds).sorted()
        var text = "\(times.count) of \(self.clients.count) clients have returned"
        if let last = times.last {
            text += ", half of them within \(times[(times.count - 1) / 2]) s and all within \(last) s"
        }
        return text + ".\n" + self.list(.missing, "These clients have not returned:")
            + self.list(.notSubscribed, "These clients have not subscribed again, and receive nothing:")
    }

    private func list(_ state: State, _ title: String) -> String {
        let clients = self.clients.filter { $0.state == state }
        guard !clients.isEmpty else { return "" }
        let rows = clients.prefix(Self.namedMax).map { [$0.id.logged, $0.user?.logged ?? "-", $0.address] }
        let rest = clients.count > rows.count ? "  and \(clients.count - rows.count) more; --json lists them all\n" : ""
        return "\n\(title)\n" + StatusText.indented([["id", "user", "address"]] + rows) + rest
    }
}
