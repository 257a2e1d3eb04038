package import Cluster
import DunlinClusterCore
package import Gossip
import LocalBroker
import NIOCore
import Support

/// The links to other nodes, and the replicas of their subscription tables.
package struct LinksSection: StatusSection {
    package struct Table: Codable, Equatable, Sendable {
        /// Counts the changes of the table.
        package var version: UInt64
        package var entries: Int
        /// Equal for tables with equal entries. It is a hexadecimal string, because JSON numbers may lose precision.
        package var digest: String
    }

    package struct Peer: Codable, Equatable, Sendable {
        package enum State: String, Codable, Sendable {
            case connected, connecting, unlinked
        }

        package var name: String
        package var bootEpoch: UInt64
        package var state: State
        /// Why the link is down or relayed; nil if it is connected directly, or during the first connection attempt.
        package var reason: String?
        /// The nodes that relay the links to and from the peer, if the two cannot reach each other.
        package var via: String?
        package var incomingVia: String?
        package var ageSeconds: Int
        /// The number of open connections for sending.
        package var lanes: Int
        package var inSync: Bool
        /// Nil without a connection, or if the system does not report it.
        package var roundTripMilliseconds: Double?
        package var queuedMessages: Int
        package var queuedBytes: Int
        package var isCongested: Bool
        /// Sent bytes before compression, divided by those after it; nil if nothing was sent.
        package var compressionRatio: Double?
        package var counters: [String: UInt64]
        /// Messages that the peer did not get, by reason.
        package var dropped: [String: UInt64]
        /// The state of the replica of the peer's table.
        package var table: Table
        /// The version of this node's table that the peer has.
        package var ownTableVersion: UInt64
        /// How far the peer's wall clock is ahead of this node's; nil if the peer does not report its time.
        package var clockAheadMilliseconds: Int64?

        package enum CodingKeys: String, CodingKey {
            case name
            case bootEpoch = "boot_epoch"
            case state, reason, via
            case incomingVia = "incoming_via"
            case ageSeconds = "age_seconds"
            case lanes
            case inSync = "in_step"
            case roundTripMilliseconds = "round_trip_ms"
            case queuedMessages = "queued_messages"
            case queuedBytes = "queued_bytes"
            case isCongested = "congested"
            case compressionRatio = "compression_ratio"
            case counters, dropped, table
            case ownTableVersion = "own_table_version"
            case clockAheadMilliseconds = "clock_ahead_ms"
        }
    }

    package var ownTable: Table
    /// Failed and broken links, by reason.
    package var failures: [String: UInt64]?
    /// Sorted by name.
    package var peers: [Peer]
    /// Nil from releases without an outbox.
    package var outbox: [OutboxStatus]?

    package enum CodingKeys: String, CodingKey {
        case ownTable = "own_table"
        case failures, peers, outbox
    }
}

extension LinksSection {
    package static let linkPortIsOff = "cluster links are disabled on that node (link-port is off)"

    /// - Parameter members: all gossip members, so that nodes without links are shown too.
    package init(_ status: ClusterStatus, members: [Member]) {
        self.ownTable = Table(status.tableSequence, status.tableCount, status.tableDigest)
        self.failures = Counters.json(status.totals.failures.counters)
        self.outbox = status.outbox
        let unlinked = members.filter(\.isDunlinWithoutLinks).map { member in
            var link = LinkStatistics()
            link.peer = member.name
            link.peerEpoch = member.bootEpoch ?? 0
            link.state = .unlinked(reason: Self.linkPortIsOff)
            return link
        }
        self.peers = (status.links + unlinked).sorted { $0.peer < $1.peer }.map(Peer.init)
    }

    /// The totals of all links, as topics below `$SYS/broker`.
    package static func systemTopicValues(_ totals: LinkTotals) -> [(name: String, value: Int)] {
        let state = [
            ("connected", totals.connected), ("missing", totals.missing), ("congested", totals.congested),
            ("queued-messages", totals.queuedMessages), ("queued-bytes", totals.queuedBytes),
        ]
        let counters = totals.sums.counters.map { ($0.name, Int(clamping: $0.count)) }
        let dropped = totals.sums.dropped.map { ("dropped/\($0.name)", Int(clamping: $0.count)) }
        let failures = totals.failures.counters.map { ("failures/\($0.name)", Int(clamping: $0.count)) }
        return (state + counters + dropped + failures).map { (name: "links/\($0.0)", value: $0.1) }
    }

    package var text: String {
        let outbox: [(String, String)] = (self.outbox ?? []).filter { $0.messages > 0 }.map {
            ("outbox", "\($0.messages) (\(StatusText.bytes($0.bytes))) for \($0.member.nodeDisplayName.escaped)")
        }
        let own = StatusText.section(
            "links",
            [("local table", self.ownTable.text), ("failures", StatusText.counters(self.failures ?? [:]))] + outbox
        )
        guard !self.peers.isEmpty else { return own }
        let heading = ["peer", "state", "for", "round trip", "queue", "sent", "received", "table"]
        let rows = self.peers.map(\.row)
        let remarks = self.peers.flatMap(\.remarks).map { "  \($0.escaped)\n" }
        return own + StatusText.indented([heading] + rows) + remarks.joined()
    }
}

extension Member {
    /// Whether it is a live Dunlin node that accepts no links.
    package var isDunlinWithoutLinks: Bool {
        self.isReachable && !self.isLocal && self.tags["role"] == "dunlin" && self.tags[ClusterService.linkTag] == nil
    }
}

extension LinksSection.Table {
    package init(_ version: UInt64, _ entries: Int, _ digest: UInt64) {
        self.version = version
        self.entries = entries
        self.digest = digest.paddedHex()
    }

    package var text: String { "entries \(self.entries), version \(self.version)" }
}

extension LinksSection.Peer {
    fileprivate init(_ link: LinkStatistics) {
        self.name = link.peer
        self.bootEpoch = link.peerEpoch
        switch link.state {
        case .connected:
            self.state = .connected
            self.reason = link.directFailure
        case .connecting(let reason):
            self.state = .connecting
            self.reason = reason
        case .unlinked(let reason):
            self.state = .unlinked
            self.reason = reason
        }
        self.via = link.via
        self.incomingVia = link.incomingVia
        self.ageSeconds = Int(link.age.nanoseconds / 1_000_000_000)
        self.lanes = link.isUp ? 1 : 0
        self.inSync = link.isInSync
        self.roundTripMilliseconds = link.roundTripMicroseconds.map { Double($0) / 1_000 }
        self.queuedMessages = link.queuedMessages
        self.queuedBytes = link.queuedBytes
        self.isCongested = link.isCongested
        if link.bytesSent > 0 {
            self.compressionRatio = (Double(link.bytesRaw) / Double(link.bytesSent) * 100).rounded() / 100
        }
        self.counters = Counters.json(link.counters)
        self.dropped = Counters.json(link.dropped)
        self.table = LinksSection.Table(link.tableSequence, link.tableCount, link.tableDigest)
        self.ownTableVersion = link.tableAcknowledged
        self.clockAheadMilliseconds = link.wallLead
    }

    fileprivate var row: [String] {
        [
            self.name.nodeDisplayName, self.state.rawValue, StatusText.duration(seconds: self.ageSeconds),
            self.roundTripMilliseconds.map { "\($0) ms" } ?? "-",
            self.queuedMessages == 0 ? "0" : "\(self.queuedMessages) (\(StatusText.bytes(self.queuedBytes)))",
            self.traffic("sent"), self.traffic("received"),
            self.table.text + (self.inSync ? "" : ", not in sync"),
        ].map(\.escaped)
    }

    /// Formats the bytes transferred in one direction, followed in parentheses by their uncompressed size if that is
    /// larger.
    private func traffic(_ direction: String) -> String {
        let bytes = self.counters["bytes_\(direction)"] ?? 0
        let raw = self.counters["bytes_\(direction)_raw"] ?? 0
        return StatusText.bytes(bytes) + (raw > bytes ? " (\(StatusText.bytes(raw)))" : "")
    }

    fileprivate var remarks: [String] {
        let name: String = self.name.nodeDisplayName
        var remarks: [String] = []
        if let via = self.via {
            let reason = self.reason.map { ": \($0)" } ?? ""
            remarks.append("\(name): outgoing link is relayed through \(via)\(reason)")
        } else if let reason = self.reason {
            remarks.append("\(name): \(reason)")
        }
        if let via = self.incomingVia { remarks.append("\(name): incoming link is relayed through \(via)") }
        if let lead = self.clockAheadMilliseconds, lead.magnitude > ClockReading.differenceMax {
            remarks.append(
                "\(name): clock is \(PeerClock.describe(lead: lead)); check time synchronization on both nodes"
            )
        }
        if self.isCongested { remarks.append("\(name): link is congested; applying backpressure to publishers") }
        if self.dropped.values.contains(where: { $0 > 0 }) {
            remarks.append("\(name): dropped \(StatusText.counters(self.dropped))")
        }
        return remarks
    }
}
