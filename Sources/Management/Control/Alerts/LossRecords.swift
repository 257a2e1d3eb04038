import LocalBroker
import Support

/// Records of one node's lost and corrupt data that no operator has dismissed. This type performs no I/O and reads no
/// clock.
package struct LossRecords: Codable, Equatable, Sendable {
    struct Record: Codable, Equatable, Sendable {
        var kind: String
        var subject: String
        /// The time of the first loss, in ISO 8601.
        var since: String?
        /// The numbers of lost messages, keyed by a `DiscardReason` or by a reason that is specific to links or
        /// bridges.
        var counts: [String: UInt64] = [:]
        var corruption: StorageSection.Corruption?

        private enum CodingKeys: String, CodingKey {
            case kind, subject, since, counts
            case corruption = "damage"
        }
    }

    private static let rejected: String = "rejected"

    private var records: [Record] = []

    /// A summary that changes when an alert begins or ends, but not when its count grows.
    package var outline: [String] { self.records.map { "\($0.kind) \($0.subject)" } }

    mutating func add(_ loss: DiscardTally.Entry, at time: String) {
        let levels: [Substring] = loss.clientID.split(separator: "/", maxSplits: 2, omittingEmptySubsequences: false)
        let isBridge: Bool = levels.count > 1 && levels[0] == "$bridge" && !levels[1].isEmpty
        let kind: Alert.Kind =
            isBridge ? .bridgeDropped : loss.reason == .sessionAbandoned ? .sessionEnded : .messagesDropped
        self.update(kind, isBridge ? String(levels[1]) : loss.clientID, at: time) {
            $0.counts[loss.reason.rawValue, default: 0] &+= UInt64(loss.count)
        }
    }

    mutating func add(lostOnLinks count: UInt64, at time: String) {
        self.update(.linkDropped, "", at: time) { $0.counts["link", default: 0] &+= count }
    }

    mutating func add(rejected count: UInt64, bridge: String, at time: String) {
        self.update(.bridgeDropped, bridge, at: time) { $0.counts[Self.rejected, default: 0] &+= count }
    }

    mutating func add(_ corruption: StorageSection.Corruption, at time: String?) {
        self.update(.storageCorrupt, "", at: time) { $0.corruption = corruption }
    }

    private mutating func update(
        _ kind: Alert.Kind,
        _ subject: String,
        at time: String?,
        _ body: (inout Record) -> Void
    ) {
        let same: [Int] = self.records.indices.filter { self.records[$0].kind == kind.rawValue }
        var subject: String = Alert.shortened(subject)
        if kind == .messagesDropped || kind == .sessionEnded, same.count >= DiscardTally.clientsMax,
            !same.contains(where: { self.records[$0].subject == subject })
        {
            subject = ""
        }
        let index: Int = same.first { self.records[$0].subject == subject } ?? self.records.count
        if index == self.records.count {
            self.records.append(Record(kind: kind.rawValue, subject: subject, since: time))
        }
        body(&self.records[index])
    }

    mutating func remove(_ alerts: [Alert]) {
        self.records.removeAll { record in alerts.contains { $0.kind == record.kind && $0.subject == record.subject } }
    }

    func alerts(of node: String) -> [Alert] {
        self.records.compactMap { record in
            guard let kind = Alert.Kind(rawValue: record.kind), let text = Self.text(of: record, kind) else {
                return nil
            }
            var alert = Alert(
                kind,
                kind == .storageCorrupt || kind == .sessionEnded ? .warning : .critical,
                node: node,
                subject: record.subject,
                "Node \(node) \(text.event).",
                advice: "\(text.advice) Then clear this alert with '\(ProgramName.current) dismiss'."
            )
            alert.since = record.since
            return alert
        }
    }

    private static func text(of record: Record, _ kind: Alert.Kind) -> (event: String, advice: String)? {
        let total: UInt64 = record.counts.values.reduce(0, &+)
        switch kind {
        case .messagesDropped:
            let reasons: [DiscardReason] = DiscardReason.allCases.filter { record.counts[$0.rawValue] != nil }
            let client: String = record.subject.isEmpty ? "other clients" : "client \(record.subject.logged)"
            let explanation: String = reasons.map(\.explanation).joined(separator: ", and ")
            return (
                "dropped \(Alert.messages(total)) with QoS 1 or 2 for \(client): \(explanation)",
                reasons.map(Self.advice).joined(separator: " ")
            )
        case .sessionEnded:
            let sessions: String =
                record.subject.isEmpty
                ? "\(total) more \(total == 1 ? "session" : "sessions")"
                : "the session of client \(record.subject.logged)"
            return (
                "ended \(sessions) to make room, after more than 30 days offline",
                "If such clients are expected to return, add disk space or memory. Otherwise give them a session expiry."
            )
        case .linkDropped:
            return (
                "dropped \(Alert.messages(total)) on links to other nodes",
                "Look for unreachable or overloaded nodes, and give all nodes the same --max-packet-size."
            )
        case .bridgeDropped:
            return Self.text(ofBridge: record.subject, total: total, rejected: record.counts[Self.rejected] ?? 0)
        default:
            guard let corruption: StorageSection.Corruption = record.corruption else { return nil }
            return (
                corruption.kept == 0
                    ? "found corrupt data in \(corruption.file)"
                    : "found a corrupt database, \(corruption.file), and recovered \(corruption.kept) records",
                "Replace its disk or memory card, and restore a backup if data is missing."
            )
        }
    }

    private static func text(ofBridge name: String, total: UInt64, rejected: UInt64) -> (event: String, advice: String)
    {
        var events: [String] = []
        var advice: String = "The node's log has the reason."
        if total > rejected {
            events.append("dropped \(Alert.messages(total - rejected)) queued for bridge \(name)")
            advice += " Restore the connection or enlarge the bridge's queue."
        }
        if rejected > 0 {
            events.append("had \(Alert.messages(rejected)) rejected on bridge \(name)")
            advice += " Check the permissions and size limits of both brokers."
        }
        return (events.joined(separator: ", and "), advice)
    }

    private static func advice(for reason: DiscardReason) -> String {
        switch reason {
        case .tooLarge: "Raise the client's Maximum Packet Size, or publish smaller messages."
        case .userChanged: "Let clients receive their queued messages before you change their logins."
        default:
            """
            Reconnect or speed up the client, or end its session if it is no longer used. For longer queues, add disk \
            space, or raise --max-queued-messages and --max-queued-bytes.
            """
        }
    }
}
