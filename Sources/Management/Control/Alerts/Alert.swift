import DunlinClusterCore
import Support

/// A condition that needs an operator's attention. docs/reference/metrics.md lists the kinds.
package struct Alert: Codable, Equatable, Sendable {
    /// The kinds of alert, in the order in which they are shown: causes before their consequences.
    package enum Kind: String, CaseIterable, Sendable {
        case memberDead = "member_dead"
        case memberUnresponsive = "member_unresponsive"
        case memberStopped = "member_stopped"
        case memberRejected = "member_rejected"
        case seedUnreachable = "seed_unreachable"
        case sessionsMissing = "sessions_missing"
        case noStorage = "no_storage"
        case addressUnavailable = "address_unavailable"
        case addressConflict = "address_conflict"
        case addressAtRisk = "address_at_risk"
        case usersIgnored = "users_ignored"
        case restrictionsMissing = "restrictions_missing"
        case authServiceFailing = "auth_service_failing"
        case storageFailing = "storage_failing"
        case storageCorrupt = "storage_damaged"
        case dataRetired = "data_retired"
        case diskPressure = "disk_pressure"
        case memoryPressure = "memory_pressure"
        case sessionLimit = "session_limit"
        case retainedLimit = "retained_limit"
        case connectionLimit = "connection_limit"
        case notAccepting = "not_accepting"
        case linkDown = "link_down"
        case linkCongested = "link_congested"
        case linkBehind = "link_behind"
        case linkDropped = "link_dropped"
        case outboxWaiting = "outbox_waiting"
        case absenceLimit = "absence_limit"
        case adoptionStalled = "adoption_stalled"
        case noReplica = "no_replica"
        case bridgeDown = "bridge_down"
        case bridgeFailing = "bridge_failing"
        case bridgeOrphaned = "bridge_orphaned"
        case bridgeDeadLetters = "bridge_dead_letters"
        case bridgeDropped = "bridge_dropped"
        case stationsUnwell = "stations_unwell"
        case messagesDropped = "messages_dropped"
        case sessionEnded = "session_ended"
        case queueRejecting = "queue_rejecting"
        case queueFilling = "queue_filling"
        case jobsWithheld = "jobs_withheld"
        case certificateExpiring = "certificate_expiring"
        case clockSkew = "clock_skew"
        case checkFailed = "check_failed"

        /// Whether the alert reports lost or corrupt data, and so lasts until an operator dismisses it.
        var isLoss: Bool {
            [.storageCorrupt, .linkDropped, .bridgeDropped, .messagesDropped, .sessionEnded].contains(self)
        }

        /// Whether the condition occurs briefly during ordinary starts and reconnections.
        var isOftenBrief: Bool {
            switch self {
            case .memberUnresponsive, .memberStopped, .notAccepting, .linkDown, .linkCongested, .linkBehind,
                .outboxWaiting, .noReplica, .bridgeDown, .bridgeFailing, .checkFailed, .addressUnavailable,
                .addressConflict, .addressAtRisk, .seedUnreachable, .sessionsMissing:
                true
            default: false
            }
        }
    }

    package enum Severity: String, CaseIterable, Sendable {
        case critical, warning
    }

    /// Kind and severity are strings, so that alerts from a later release pass through this node.
    package var kind: String
    package var severity: String
    package var node: String
    /// The client, bridge, listener or peer concerned; empty if there is none.
    package var subject: String
    package var message: String
    package var advice: String
    /// When the alert began, in ISO 8601; nil if that is not known yet.
    package var since: String?

    package init(
        _ kind: Kind,
        _ severity: Severity,
        node: String,
        subject: String = "",
        _ message: String,
        advice: String
    ) {
        self.kind = kind.rawValue
        self.severity = severity.rawValue
        self.node = node
        self.subject = Self.shortened(subject)
        self.message = message
        self.advice = advice
    }

    package var knownKind: Kind? { Kind(rawValue: self.kind) }

    /// A key that identifies the alert and does not change while it lasts.
    package var identity: String { "\(self.kind) \(self.node) \(self.subject)" }

    /// Truncates a subject, because a client identifier can be 64 KiB long and a response to a peer has a size limit.
    static func shortened(_ subject: String) -> String { String(subject.unicodeScalars.prefix(1024)) }

    static func messages(_ count: some BinaryInteger) -> String { count == 1 ? "1 message" : "\(count) messages" }

    var text: String { "\(self.severity.escaped): \(self.message.escaped)\n  \(self.advice.escaped)\n" }

    func precedes(_ other: Alert) -> Bool {
        (self.severity, self.rank, self.node, self.subject) < (other.severity, other.rank, other.node, other.subject)
    }

    private var rank: Int { self.knownKind.flatMap { Kind.allCases.firstIndex(of: $0) } ?? .max }
}

/// Alerts that arise both from one node's state and from the view of the whole cluster.
extension Alert {
    static func dead(_ name: String) -> Alert {
        Alert(
            .memberDead,
            .critical,
            node: name,
            "Node \(name) is dead or unreachable.",
            advice:
                """
                Restart it or repair its network. If it is gone for good, remove it with '\(ProgramName.current) \
                forget'.
                """
        )
    }

    static func stopped(_ name: String) -> Alert {
        Alert(
            .memberStopped,
            .warning,
            node: name,
            "Node \(name) was stopped and has not returned.",
            advice:
                "Start it, or see its log if it fails to start. If it is retired, remove it with '\(ProgramName.current) forget'."
        )
    }

    static func sessionsMissing(_ absence: MemberAbsence) -> Alert {
        let member = absence.directoryMember ?? absence.name
        let place = absence.directoryMember == nil ? member : "the previous data directory of \(member)"
        return Alert(
            .sessionsMissing,
            .critical,
            node: member,
            subject: absence.directoryMember == nil ? "" : absence.name,
            "The persistent sessions of \(place) are on no running node.",
            advice:
                """
                Keep that disk, and start the node with it. If it is lost, give up the sessions with \
                '\(ProgramName.current) forget \(absence.name)'.
                """
        )
    }

    static func unresponsive(_ name: String) -> Alert {
        Alert(
            .memberUnresponsive,
            .critical,
            node: name,
            "Node \(name) is not responding.",
            advice: "Check that its process is running, that its host is not overloaded, and that it is reachable."
        )
    }

    static func bridgeDown(_ bridge: BridgesRequest.Item) -> Alert {
        let reason: String = bridge.error.map { ": \($0)" } ?? ""
        return Alert(
            .bridgeDown,
            .warning,
            node: bridge.node,
            subject: bridge.name,
            "Bridge \(bridge.name) on \(bridge.node) is down\(reason).",
            advice:
                """
                Check the remote broker, the network and the credentials. '\(ProgramName.current) bridges' shows the \
                backlog.
                """
        )
    }
}
