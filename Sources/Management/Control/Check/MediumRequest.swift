import LocalBroker

/// Asks whether a node's data directory is on an unsuitable file system, for `node check`.
package struct MediumRequest: ControlRequest {
    package static let command: String = "medium"

    package struct Response: Codable, Sendable {
        package var warning: String?

        package init(of node: IdentityRequest.Response) {
            guard let path = node.data else { return }
            self.warning = DataMedium.of(directory: path)?.warning(about: "The data directory \(path) of \(node.name)")
        }
    }

    package init() {}

    /// The warnings of this node and its peers; nil if there are none.
    package static func warnings(of node: StatusCollector) async -> [String]? {
        let responses =
            [Response(of: node.identity)] + (await node.queryPeers(MediumRequest())).responses.map(\.body)
        let warnings = responses.compactMap(\.warning)
        return warnings.isEmpty ? nil : warnings
    }
}
