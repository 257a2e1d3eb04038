/// Asks for the active alerts. `GET /api/v1/alerts` returns the response.
package struct AlertsRequest: ControlRequest {
    package static let command: String = "alerts"
    static let itemsMax: Int = 500

    package struct Response: Codable, Equatable, Sendable {
        package var items: [Alert]
        /// The nodes whose alerts are unknown or incomplete.
        package var nodes: [UnavailableNode]
    }

    /// True to ask for one node's alerts instead of the cluster's.
    var local: Bool?

    package init() {}
}

extension AlertsRequest.Response {
    /// Combines the alerts of all responding nodes, so that each problem appears once.
    ///
    /// - Parameter dead: The failed members according to this node, whose view overrides that of its peers.
    /// - Parameter bridges: One item per bridge of the cluster. It reveals bridges that no node runs.
    /// - Parameter differences: The result of `node check`. Each becomes an alert unless another alert explains it.
    init(
        merging reported: [Alert],
        dead: [String],
        missing: [UnavailableNode],
        bridges: [BridgesRequest.Item],
        differences: [CheckRequest.Difference] = []
    ) {
        var items: [Alert] = dead.map(Alert.dead)
        for node in missing where !dead.contains(node.name) {
            items.append(.unresponsive(node.name))
        }
        var skewed: Set<String> = []
        var down: Set<String> = []
        for bridge in bridges where bridge.state == .connecting {
            items.append(.bridgeDown(bridge))
            down.insert(bridge.name)
        }
        for alert in reported.sorted(by: { $0.precedes($1) }) {
            switch alert.knownKind {
            case .memberDead, .memberUnresponsive: continue
            case .memberStopped: if dead.contains(alert.node) || items.contains(alert) { continue }
            case .sessionsMissing: if items.contains(alert) { continue }
            case .linkDown, .linkBehind, .linkCongested: if dead.contains(alert.subject) { continue }
            case .bridgeDown: if down.contains(alert.subject) { continue }
            case .clockSkew:
                if skewed.contains("\(alert.subject) \(alert.node)") { continue }
                skewed.insert("\(alert.node) \(alert.subject)")
            default: break
            }
            items.append(alert)
        }
        let known: Set<Alert.Kind> = Set(items.compactMap(\.knownKind))
        items += differences.filter { known.isDisjoint(with: $0.kind.alerts) }.map { difference in
            Alert(
                .checkFailed,
                .warning,
                node: difference.node,
                subject: [difference.kind.rawValue, difference.other].compactMap(\.self).joined(separator: " "),
                "The cluster check fails: \(difference.message).",
                advice: difference.kind.advice
            )
        }
        items.sort { $0.precedes($1) }
        self.init(items: Array(items.prefix(AlertsRequest.itemsMax)), nodes: missing)
    }
}

extension CheckRequest.Difference.Kind {
    /// The alerts that report the same problem, or its cause.
    fileprivate var alerts: [Alert.Kind] {
        switch self {
        case .rejected: [.memberRejected]
        case .dead, .unresponsive: [.memberDead, .memberUnresponsive]
        case .unlinked, .link: [.linkDown, .memberDead, .memberUnresponsive]
        case .behind: [.linkBehind, .linkDown]
        case .sessions: [.sessionsMissing]
        case .clock: [.clockSkew]
        case .backup, .replicas, .backlog: [.noReplica]
        case .unknown, .table, .retained, .bridge, .files, .directory: []
        }
    }
}
