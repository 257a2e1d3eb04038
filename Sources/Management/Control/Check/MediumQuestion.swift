import LocalBroker

/// Asks whether a node's data directory is on an unsuitable file system, for `node check`.
package struct MediumQuestion: ControlQuestion {
    package static let command: String = "medium"

    package struct Answer: Codable, Sendable {
        package var warning: String?

        package init(of node: IdentityQuestion.Answer) {
            guard let path = node.data else { return }
            self.warning = DataMedium.of(directory: path)?.warning(about: "The data directory \(path) of \(node.name)")
        }
    }

    package init() {}

    /// The warnings of this node and its peers; nil if there are none.
    package static func warnings(of node: StatusCollector) async throws -> [String]? {
        let answers = [Answer(of: node.identity)] + (try await node.askPeers(MediumQuestion())).answers.map(\.body)
        let warnings = answers.compactMap(\.warning)
        return warnings.isEmpty ? nil : warnings
    }
}
