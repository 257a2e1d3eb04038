/// The state of a station, which combines its last health message with its connection to headquarters.
///
/// The message alone can mislead. A bridge with a `state-topic` has its will there and leaves `ok` behind, and a gateway
/// that stops leaves `warning` even if its partner never connects. So the message counts only while the station is
/// connected. All times come from the clocks at headquarters.
package struct Station: Codable, Equatable, Sendable {
    /// The states, in the order in which stations are listed.
    package enum State: String, Codable, CaseIterable, Sendable {
        /// Not connected for ten minutes or more.
        case silent
        case critical
        /// Not connected, for a shorter time.
        case offline
        case warning
        /// Connected, but without a current health message.
        case unknown
        /// Neither a session nor a health message exists, as after the invitation.
        case unseen
        case ok
    }

    /// An alert that the station reports.
    package struct Problem: Codable, Equatable, Sendable {
        package var kind: String
        package var severity: String
        package var message: String
    }

    /// One of the station's sessions. Times are in milliseconds since the Unix epoch.
    struct Presence: Sendable {
        var node: String
        var isConnected: Bool
        var since: UInt64

        /// Whether this session says more about the station than another one.
        func outranks(_ other: Presence) -> Bool {
            self.isConnected == other.isConnected ? self.since > other.since : self.isConnected
        }
    }

    private enum CodingKeys: String, CodingKey {
        case name, state, since, node, release, alerts
        case queuedMessages = "queued_messages"
        case bytesPerMonth = "bytes_per_month"
        case healthTopic = "health_topic"
    }

    private static let silenceMilliseconds: UInt64 = 10 * 60_000
    /// A connected station repeats its health message this often.
    private static let reportMilliseconds: UInt64 = 60 * 60_000

    package var name: String
    package var state: State
    /// When the station connected or was last heard of; nil if it is unseen.
    package var since: String?
    /// The node to which it is connected.
    package var node: String?
    package var healthTopic: String
    /// This field and the following ones are from the last health message, if that has them.
    package var release: String?
    package var queuedMessages: Int?
    package var bytesPerMonth: Int?
    package var alerts: [Problem] = []

    /// - Parameter health: the retained message, whose report is nil if it is not readable.
    init(
        name: String,
        healthTopic: String,
        health: (report: StationReport?, time: UInt64)?,
        presence: Presence?,
        now: UInt64
    ) {
        func age(of time: UInt64) -> UInt64 { now - min(now, time) }
        let report: StationReport? = health?.report.flatMap { $0.isFromBridge ? nil : $0 }
        (self.name, self.healthTopic, self.release) = (name, healthTopic, report?.release)
        (self.queuedMessages, self.bytesPerMonth) = (report?.queuedMessages, report?.bytesPerMonth)
        let since: UInt64?
        if let presence, presence.isConnected {
            let isCurrent: Bool = age(of: max(health?.time ?? 0, presence.since)) < 3 * Self.reportMilliseconds
            let reported: State? = [.ok, .warning, .critical].first { $0.rawValue == report?.status && isCurrent }
            (self.state, self.node, since) = (reported ?? .unknown, presence.node, presence.since)
            if reported != nil { self.alerts = report?.alerts ?? [] }
        } else if let time: UInt64 = health?.report?.isFromBridge == true ? health?.time : presence?.since {
            (self.state, since) = (age(of: time) >= Self.silenceMilliseconds ? .silent : .offline, time)
        } else if let time: UInt64 = health?.time {
            // Its session may be on a node that did not respond, or may have ended long after this message.
            let isSilent: Bool = age(of: time) >= Self.reportMilliseconds + Self.silenceMilliseconds
            (self.state, since) = (isSilent ? .silent : .offline, time)
        } else {
            (self.state, since) = (.unseen, nil)
        }
        self.since = since.map(TimeText.of(milliseconds:))
    }

    func precedes(_ other: Station) -> Bool {
        guard self.state != other.state else { return self.name < other.name }
        return State.allCases.first { $0 == self.state || $0 == other.state } == self.state
    }
}
