import DunlinControl

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// The health of a cluster, as one node sees it.
///
/// Encoded as JSON, it is the message at `$SYS/cluster/health`. Times are in ISO 8601 and UTC.
public struct ClusterHealth: Codable, Hashable, Sendable {
    /// A node of the cluster.
    public struct Member: Codable, Hashable, Sendable {
        /// The node's name.
        public var name: String
        /// `alive`, `dead` or `left`.
        public var state: String
        /// The node's release of Dunlin; nil if the node has been absent for so long that it is unknown.
        public var version: String?
    }

    /// A condition that needs an operator's attention.
    public struct Alert: Codable, Hashable, Sendable {
        /// A name such as `member_dead`. Later releases may add kinds.
        public var kind: String
        /// `warning` or `critical`.
        public var severity: String
        /// The node concerned; empty for the whole cluster.
        public var node: String
        /// The client, bridge, listener or peer concerned; empty if there is none.
        public var subject: String
        /// When the alert began.
        public var since: String
        /// The problem, as a sentence.
        public var message: String
        /// What to do about it.
        public var advice: String
    }

    /// The address that keepalived moves between the hosts of a gateway pair.
    public struct VirtualAddress: Codable, Hashable, Sendable {
        /// The IPv4 address.
        public var address: String
        /// The names of the nodes whose hosts hold it. A healthy pair has exactly one.
        public var holders: [String]
    }

    /// A bridge to another broker. `BridgeStatus` describes the figures.
    public struct Bridge: Codable, Hashable, Sendable {
        private enum CodingKeys: String, CodingKey {
            case name
            case healthTopic = "health_topic"
            case queuedMessages = "queued_messages"
            case wireBytes = "wire_bytes"
            case bytesPerMonth = "bytes_per_month"
        }

        /// The bridge's name.
        public var name: String
        /// The remote topic to which the bridge sends this report, if any.
        public var healthTopic: String?
        /// The backlog.
        public var queuedMessages: Int
        /// The IP bytes in both directions.
        public var wireBytes: Int
        /// The estimate for 30 days, if there is one yet.
        public var bytesPerMonth: Int?

        init(_ item: BridgesRequest.Item) {
            (self.name, self.healthTopic, self.queuedMessages) = (item.name, item.healthTopic, item.queuedMessages)
            (self.wireBytes, self.bytesPerMonth) = (item.wireBytes ?? 0, item.bytesPerMonth)
        }

        /// Changes when a backlog larger than any batch gains or loses a digit.
        var outline: String { "\(self.name) \(String(self.queuedMessages / 200).count)" }
    }

    private enum CodingKeys: String, CodingKey {
        case status, time, node, members, alerts, omitted, bridges
        case virtualAddress = "virtual_address"
    }

    private static let alertsMax: Int = 20

    /// `ok`, or the highest severity of any alert.
    public var status: String
    /// When this report was made.
    public var time: String
    /// The node that made this report.
    public var node: String
    /// The members, in the order of their names.
    public var members: [Member]
    /// Up to 20 alerts, the most severe first.
    public var alerts: [Alert]
    /// The number of further alerts.
    public var omitted: Int
    /// `nil` unless the node has a virtual address.
    public var virtualAddress: VirtualAddress?
    /// The bridges, in the order of their names; `nil` if there are none.
    public var bridges: [Bridge]?

    /// - Parameter alerts: the most severe first.
    init(node: String, time: String, members: [Member], alerts: [DunlinControl.Alert]) {
        // Many alerts of one kind must not displace the other kinds.
        var counts: [String: Int] = [:]
        let ranks: [Int] = alerts.map { alert in
            counts[alert.kind, default: 0] += 1
            return counts[alert.kind] ?? 0
        }
        let shown: [Int] = alerts.indices.sorted { (ranks[$0], $0) < (ranks[$1], $1) }.prefix(Self.alertsMax).sorted()
        self.status = alerts.first?.severity ?? "ok"
        self.time = time
        self.node = node
        self.members = members.sorted { $0.name < $1.name }
        self.alerts = shown.map { alerts[$0] }.map {
            Alert(
                kind: $0.kind,
                severity: $0.severity,
                node: $0.node,
                subject: $0.subject,
                since: $0.since ?? time,
                message: $0.message,
                advice: $0.advice
            )
        }
        self.omitted = alerts.count - shown.count
    }

    /// The parts of the report whose change causes a new report to be published.
    var outline: [String] {
        let members: [String] = self.members.map { "\($0.name) \($0.state) \($0.version ?? "")" }
        let alerts: [String] = self.alerts.map { "\($0.kind) \($0.severity) \($0.node) \($0.subject)" }
        let stationsUnwell: String = DunlinControl.Alert.Kind.stationsUnwell.rawValue
        let stations: [String] = self.alerts.filter { $0.kind == stationsUnwell }.map(\.message)
        let holders: [String] = self.virtualAddress?.holders ?? []
        let bridges: [String] = (self.bridges ?? []).map(\.outline)
        return Array([members, alerts, stations, holders, bridges].joined())
    }

    /// The JSON text, followed by versions with fewer and fewer alerts, and then without the bridges, for brokers that
    /// limit the size of a message.
    func payloads() throws -> [[UInt8]] {
        let encoder = JSONEncoder()
        encoder.outputFormatting = [.sortedKeys, .withoutEscapingSlashes]
        let whole = [UInt8](try encoder.encode(self))
        guard !self.alerts.isEmpty || self.bridges != nil else { return [whole] }
        var shorter: ClusterHealth = self
        if self.alerts.isEmpty { shorter.bridges = nil }
        shorter.alerts = Array(self.alerts.prefix(self.alerts.count / 2))
        shorter.omitted += self.alerts.count - shorter.alerts.count
        return try [whole] + shorter.payloads()
    }
}
