package import Cluster
package import LocalBroker

/// Asks a peer for digests of its password and ACL files, which `node check` compares.
package struct AccessFilesRequest: ControlRequest {
    package typealias Response = AccessFileReport

    package static let command: String = "access-files"

    /// Compares this node's files with those of every peer that responds and supports the request.
    package static func differences(
        of node: String,
        broker: Broker,
        cluster: ClusterService
    ) async -> [CheckRequest.Difference] {
        async let peers: [PeerResult<AccessFilesRequest>] = cluster.send(AccessFilesRequest())
        let own: AccessFileReport = broker.accessFileReport()
        return await peers.flatMap { (peer: PeerResult<AccessFilesRequest>) -> [CheckRequest.Difference] in
            guard let report = peer.body else { return [] }
            return Self.compare(report, of: peer.node, with: own, of: node).map {
                CheckRequest.Difference(kind: .files, node: peer.node, other: node, message: $0)
            }
        }
    }

    /// Describes the differences. A listener's file is compared if both nodes have the listener and at least one of
    /// them configures a separate file for it.
    static func compare(
        _ report: AccessFileReport,
        of node: String,
        with reference: AccessFileReport,
        of other: String
    ) -> [String] {
        let files: [(name: String, digest: KeyPath<AccessFileDigests, String?>)] = [
            ("password file", \.passwords), ("ACL file", \.rules),
        ]
        var messages: [String] = []
        for (file, digest) in files {
            var pairs: [(String, AccessFileDigests, AccessFileDigests)] = [
                ("the \(file)", report.brokerWide, reference.brokerWide)
            ]
            for (listener, first) in report.listeners.sorted(by: { $0.key < $1.key }) {
                guard let second: AccessFileDigests = reference.listeners[listener] else { continue }
                let isInherited: Bool =
                    first[keyPath: digest] == report.brokerWide[keyPath: digest]
                    && second[keyPath: digest] == reference.brokerWide[keyPath: digest]
                if !isInherited { pairs.append(("the \(file) of listener \(listener)", first, second)) }
            }
            for (subject, first, second) in pairs where first[keyPath: digest] != second[keyPath: digest] {
                if first[keyPath: digest] == nil {
                    messages.append("\(subject) is configured on \(other) but not on \(node)")
                } else if second[keyPath: digest] == nil {
                    messages.append("\(subject) is configured on \(node) but not on \(other)")
                } else {
                    let entries: String = first.users == second.users ? "password hashes" : "users"
                    let part: String = digest == \AccessFileDigests.rules ? "rules" : entries
                    messages.append("\(subject) has different \(part) on \(node) and \(other)")
                }
            }
        }
        return messages
    }
}
