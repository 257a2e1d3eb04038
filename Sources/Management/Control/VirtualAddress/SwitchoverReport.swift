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
    /// When each client first connected to the new holder, by user and client ID.
    private var arrivalSeconds: [[String?]: Double] = [:]
    /// The indices of the clients that have returned with their own IDs. They may disconnect again afterwards.
    private var returnedByName: Set<Int> = []
    /// The clients with new IDs, by user and address. Each group is the largest that was connected at one time, so a
    /// client that returns twice with different IDs counts once.
    private var withNewIDs: [[String?]: [VirtualClient]] = [:]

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
        for client in connected where self.arrivalSeconds[client.nameKey] == nil {
            let milliseconds = max(0, elapsedMilliseconds - client.connectedMilliseconds)
            self.arrivalSeconds[client.nameKey] = Double(milliseconds / 10) / 100
        }
        let known = Set(self.before.map(\.nameKey))
        let withNewIDs = Dictionary(grouping: connected.filter { !known.contains($0.nameKey) }, by: \.hostKey)
        self.withNewIDs.merge(withNewIDs) { $1.count >= $0.count ? $1 : $0 }
        let named = Dictionary(connected.map { ($0.nameKey, $0) }) { first, _ in first }
        var unmatched: [Int] = []
        for (index, old) in self.before.enumerated() {
            if let new = named[old.nameKey], !self.returnedByName.contains(index) {
                self.match(index, with: new)
                if self.clients[index].state == .returned { self.returnedByName.insert(index) }
            }
            if self.arrivalSeconds[old.nameKey] == nil { unmatched.append(index) }
        }
        self.matchNewClientIDs(with: unmatched)
    }

    /// Pairs the clients whose IDs have not reappeared with new clients of the same user and address, the most similar
    /// ones first. Earlier pairs are discarded, because a client may have been seen before it subscribed.
    private mutating func matchNewClientIDs(with indices: [Int]) {
        for index in indices { (self.clients[index].state, self.clients[index].seconds) = (.missing, nil) }
        var unmatched = indices.sorted { self.before[$0].subscriptions > self.before[$1].subscriptions }
        var candidates = self.withNewIDs.values.flatMap { $0 }
        let similarities: [(VirtualClient) -> String] = [
            { "\($0.idPattern) \($0.subscriptions)" }, { $0.idPattern }, { "\($0.subscriptions)" }, { _ in "" },
        ]
        for similarity in similarities {
            // Within a group, subscribers are matched with subscribers first.
            candidates.sort { $0.subscriptions < $1.subscriptions }
            var groups = Dictionary(grouping: candidates) { $0.hostKey + [similarity($0)] }
            for index in exchange(&unmatched, with: []) {
                let old = self.before[index]
                if let new = groups[old.hostKey + [similarity(old)]]?.popLast() {
                    self.match(index, with: new)
                } else {
                    unmatched.append(index)
                }
            }
            candidates = groups.values.flatMap { $0 }
        }
    }

    private mutating func match(_ index: Int, with new: VirtualClient) {
        let hasLostSubscriptions = self.before[index].subscriptions > 0 && new.subscriptions == 0
        self.clients[index].state = hasLostSubscriptions ? .notSubscribed : .returned
        self.clients[index].seconds = self.arrivalSeconds[new.nameKey]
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

extension VirtualClient {
    fileprivate var nameKey: [String?] { [self.user, self.id] }
    fileprivate var hostKey: [String?] { [self.user, self.endpoint.host] }

    /// What the random IDs of one program usually share: their length and a prefix, as in `mqttjs_1f0c9a2e`.
    fileprivate var idPattern: String {
        let prefix = self.id.prefix { $0.isLetter || $0.isNumber }
        return "\(prefix.count < self.id.count ? prefix : "") \(self.id.count)"
    }
}
