import LocalBroker
import NIOCore
import Protocol
import Support

/// Asks for the stations. `node stations --json` and `GET /api/v1/stations` return the response.
///
/// Every node has the users and the retained health messages. It asks its peers only for their clients.
package struct StationsRequest: ControlRequest {
    package static let command: String = "stations"

    package struct Response: Codable, Equatable, Sendable {
        /// The node that was asked.
        package var node: String
        package var items: [Station]
        /// The nodes whose connections are unknown.
        package var nodes: [UnavailableNode]
    }

    package init() {}

    package func respond(on status: StatusCollector) async throws -> Response {
        let topics: [String: String] = status.broker.directory.read { $0 }.stations
        var response: Response = Response(node: status.identity.name, items: [], nodes: [])
        guard !topics.isEmpty else { return response }
        var request: ClientsRequest = ClientsRequest()
        request.stations = true
        var presences: [String: Station.Presence] = [:]
        response.nodes = try await request.forEachInCluster(on: status, within: .seconds(2)) { node, client in
            guard let user: String = client.user, topics[user] != nil,
                let since = (client.connectedSince ?? client.disconnectedSince).flatMap(TimeText.milliseconds(of:))
            else { return }
            let presence = Station.Presence(node: node, isConnected: client.state == .connected, since: since)
            if presences[user].map(presence.outranks) != false { presences[user] = presence }
        }
        let now: UInt64 = TimeText.now
        for (name, topic) in topics {
            let health = status.broker.retainedItem(topic).map {
                (report: StationReport($0.message.payload, topic: topic), time: $0.time)
            }
            response.items.append(
                Station(name: name, healthTopic: topic, health: health, presence: presences[name], now: now)
            )
        }
        response.items.sort { $0.precedes($1) }
        return response
    }
}

extension StationsRequest.Response {
    /// How many stations of each state the alert names.
    private static let namesMax: Int = 10

    /// The list for a terminal. All text is escaped, because the stations choose it.
    package var text: String {
        guard !self.items.isEmpty else {
            return "No stations. Enrol one with '\(ProgramName.current) invite --station NAME'.\n"
        }
        let heading: [String] = ["name", "state", "since", "release", "backlog", "30 days", "alerts"]
        let rows: [[String]] = self.items.map { (station: Station) -> [String] in
            let cells: [String?] = [
                station.name, station.state.rawValue, station.since.map { $0.prefix(19) + "Z" }, station.release,
                station.queuedMessages.map { "\($0)" }, BridgeText.billed(station.bytesPerMonth),
                station.alerts.isEmpty ? nil : station.alerts.map(\.message).joined(separator: " "),
            ]
            return cells.map { $0?.escaped ?? "-" }
        }
        let notes: [String] = self.nodes.map { "\n\($0.explanation), so its stations appear offline.\n" }
        return TextTable.render([heading] + rows) + notes.joined()
    }

    /// One alert for all stations that need attention. It is only a warning, because headquarters itself is well.
    ///
    /// - Parameter includesSilent: false while stations may still be reconnecting after an outage of headquarters.
    func alert(includesSilent: Bool) -> Alert? {
        func sentence(_ state: Station.State, _ prefix: String) -> String? {
            let names: [String] = self.items.filter { $0.state == state }.map(\.name.logged)
            let rest: String = names.count > Self.namesMax ? " and \(names.count - Self.namesMax) more" : ""
            return names.isEmpty ? nil : "\(prefix): \(names.prefix(Self.namesMax).joined(separator: ", "))\(rest)."
        }
        let sentences: [String] = [
            includesSilent ? sentence(.silent, "Stations that have been silent for over ten minutes") : nil,
            sentence(.critical, "Stations that report a critical problem"),
        ].compactMap(\.self)
        guard !sentences.isEmpty else { return nil }
        let program: String = ProgramName.current
        return Alert(
            .stationsUnwell,
            .warning,
            node: "",
            sentences.joined(separator: " "),
            advice: "See '\(program) stations'. Remove a retired station with '\(program) stations remove'."
        )
    }
}
