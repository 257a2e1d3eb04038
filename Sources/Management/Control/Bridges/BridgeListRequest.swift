import Support

/// Asks for the bridges of the whole cluster. `node bridges --json` and `GET /api/v1/bridges` return the response.
package struct BridgeListRequest: ControlRequest {
    package static let command: String = "bridges"

    package struct Response: Codable, Equatable, Sendable {
        /// The node that was asked.
        package var node: String
        package var items: [BridgesRequest.Item]
        /// The nodes whose bridges are unknown.
        package var nodes: [UnavailableNode]

        package var text: String {
            let table: String = self.items.isEmpty ? "No bridges.\n" : TextTable.render(BridgeText.rows(self.items))
            let notes: [String] =
                BridgeText.notes(self.items)
                + self.nodes.map { "\($0.name.escaped) did not respond, so this list may be incomplete." }
            return notes.isEmpty ? table : "\(table)\n\(notes.joined(separator: "\n"))\n"
        }
    }

    package init() {}
}
