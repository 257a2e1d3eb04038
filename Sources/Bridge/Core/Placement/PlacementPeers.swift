package import NIOCore

/// The latest reports of the other live members of the cluster.
package struct PlacementPeers: Sendable {
    /// A live member's response to a poll.
    package struct Response: Sendable {
        package var node: String
        package var bootEpoch: UInt64
        /// The member's reports by bridge name; nil if it did not respond, and empty if its release has no bridges.
        package var reports: [String: PlacementReport]?

        package init(node: String, bootEpoch: UInt64, reports: [String: PlacementReport]?) {
            self.node = node
            self.bootEpoch = bootEpoch
            self.reports = reports
        }
    }

    /// One member's latest report on one bridge, and whether the member still responds.
    package struct Peer: Sendable {
        package var node: String
        /// The member's latest report; nil if it has not responded since it started.
        package var report: PlacementReport?
        /// When the member first missed a poll; nil if it responded to the latest one.
        package var unresponsiveSince: NIODeadline?

        /// The report, unless it is outdated.
        package var currentReport: PlacementReport? { self.unresponsiveSince == nil ? self.report : nil }
    }

    private struct Entry: Sendable {
        var response: Response
        var unresponsiveSince: NIODeadline?
    }

    private var entries: [String: Entry] = [:]

    package init() {}

    package var isEmpty: Bool { self.entries.isEmpty }

    /// Records the result of a poll. Members that are not listed have died or left.
    package mutating func onPoll(_ responses: [Response], now: NIODeadline) {
        var entries: [String: Entry] = [:]
        for response in responses {
            var entry: Entry = Entry(response: response)
            if response.reports == nil {
                if let known = self.entries[response.node], known.response.bootEpoch == response.bootEpoch {
                    entry = known
                }
                entry.unresponsiveSince = entry.unresponsiveSince ?? now
            }
            entries[response.node] = entry
        }
        self.entries = entries
    }

    /// All live peers, in the order of their names.
    package func peers(of bridge: String) -> [Peer] {
        self.entries.sorted { $0.key < $1.key }.map { node, entry -> Peer in
            Peer(
                node: node,
                report: entry.response.reports.map { $0[bridge] ?? PlacementReport() },
                unresponsiveSince: entry.unresponsiveSince
            )
        }
    }
}
