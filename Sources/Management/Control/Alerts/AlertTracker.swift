package import NIOCore

/// Decides when alerts begin and end, smoothing out brief and flapping conditions. Its input is a series of surveys,
/// each of which lists the conditions that the nodes report at that moment.
///
/// This type performs no I/O and reads no clock.
package struct AlertTracker: Sendable {
    package struct Changes: Sendable {
        /// The alerts that have begun, including those whose severity has risen.
        package var began: [Alert] = []
        package var ended: [Alert] = []
    }

    private struct Entry {
        var alert: Alert
        var firstSeen: NIODeadline
        var lastSeen: NIODeadline
        var isActive: Bool = false
    }

    /// How long a condition that is often brief must last before its alert begins.
    private static let graceTime: TimeAmount = .seconds(10)
    /// How long an ended alert counts towards flapping, and how long a flapping one can outlast its condition.
    private static let flapMemory: TimeAmount = .hours(1)
    /// How long after a restart an alert that is detected again keeps its original start time.
    private static let restoreTime: TimeAmount = .minutes(2)

    private var entries: [String: Entry] = [:]
    private var endings: [String: (count: Int, last: NIODeadline)] = [:]
    private var restoredStarts: [String: String]
    private let startedAt: NIODeadline

    /// Continues from the `starts` and `lasting` alerts of the node's previous process.
    package init(starts: [String: String], lasting: [Alert] = [], now: NIODeadline) {
        for alert in lasting {
            self.entries[alert.identity] = Entry(alert: alert, firstSeen: now, lastSeen: now, isActive: true)
        }
        self.restoredStarts = starts
        self.startedAt = now
    }

    package var active: [Alert] { self.entries.values.filter(\.isActive).map(\.alert).sorted { $0.precedes($1) } }

    /// The active alerts that stay while their node is absent.
    package var lasting: [Alert] { self.active.filter(Self.outlastsItsNode) }

    /// Whether a condition has been seen that may become an alert.
    package var hasPending: Bool { self.entries.values.contains { !$0.isActive } }

    package var starts: [String: String] {
        self.entries.compactMapValues { $0.isActive ? $0.alert.since : nil }
    }

    /// - Parameter date: the system time, in ISO 8601.
    package mutating func onSurvey(_ alerts: [Alert], date: String, now: NIODeadline) -> Changes {
        var changes = Changes()
        var seen: Set<String> = []
        if now - self.startedAt > Self.restoreTime { self.restoredStarts = [:] }
        for alert in alerts where seen.insert(alert.identity).inserted {
            if let began: Alert = self.onSeen(alert, date: date, now: now) { changes.began.append(began) }
        }
        let absent = Set(
            alerts.filter { [.memberDead, .memberUnresponsive, .memberStopped].contains($0.knownKind) }.map(\.node)
        )
        for (identity, entry) in self.entries.sorted(by: { $0.key < $1.key }) where !seen.contains(identity) {
            if entry.isActive {
                guard self.hasEnded(entry, isNodeAbsent: absent.contains(entry.alert.node), now: now) else { continue }
                changes.ended.append(entry.alert)
                self.endings[identity] = ((self.endings[identity]?.count ?? 0) + 1, now)
            }
            self.entries[identity] = nil
        }
        self.endings = self.endings.filter { now - $1.last < Self.flapMemory || self.entries[$0] != nil }
        return changes
    }

    /// Ends dismissed alerts, including those of absent nodes, and returns them.
    package mutating func remove(where isDismissed: (Alert) -> Bool) -> [Alert] {
        let dismissed: [Alert] = self.active.filter(isDismissed)
        for alert in dismissed { self.entries[alert.identity] = nil }
        return dismissed
    }

    /// - Returns: the alert if it begins now or has become critical.
    private mutating func onSeen(_ alert: Alert, date: String, now: NIODeadline) -> Alert? {
        let before: Entry? = self.entries[alert.identity]
        var entry = Entry(alert: alert, firstSeen: before?.firstSeen ?? now, lastSeen: now)
        let restored: String? = self.restoredStarts.removeValue(forKey: alert.identity)
        entry.alert.since = alert.since ?? before?.alert.since ?? restored ?? date
        // An alert stays critical until it ends, because the severity of a condition near its threshold would flap.
        if before?.alert.severity == Alert.Severity.critical.rawValue {
            entry.alert.severity = Alert.Severity.critical.rawValue
        }
        entry.isActive = alert.knownKind?.isOftenBrief != true || now - entry.firstSeen >= Self.graceTime
        self.entries[alert.identity] = entry
        let isNews: Bool = before?.isActive != true || before?.alert.severity != entry.alert.severity
        return entry.isActive && isNews ? entry.alert : nil
    }

    /// Whether an alert stays active while its node is absent. A node with a failing disk stops, and can then no longer
    /// report why.
    private static func outlastsItsNode(_ alert: Alert) -> Bool {
        alert.knownKind?.isLoss == true || alert.knownKind == .storageFailing
    }

    private func hasEnded(_ entry: Entry, isNodeAbsent: Bool, now: NIODeadline) -> Bool {
        let isLoss: Bool = entry.alert.knownKind?.isLoss == true
        if isNodeAbsent, Self.outlastsItsNode(entry.alert) { return false }
        let flaps: Int = self.endings[entry.alert.identity]?.count ?? 0
        return isLoss || flaps < 2 || now - entry.lastSeen >= min(.minutes(1 << Int64(min(flaps, 6))), Self.flapMemory)
    }
}
