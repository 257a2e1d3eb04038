package import NIOCore

/// Decides how much work a round of alert evaluation does, so that a quiet cluster uses little CPU time.
///
/// Every round evaluates this node. A *survey* also asks the other nodes, and a *comparison* is a `node check`.
package struct SurveySchedule: Sendable {
    package struct Plan: Equatable, Sendable {
        package var surveys: Bool
        package var compares: Bool
        package var notifiesPeers: Bool
    }

    private static let quietInterval: TimeAmount = .seconds(10)
    /// The interval between rounds for `busyTime` after a change. It is short, because one change is often followed by
    /// another.
    private static let busyInterval: TimeAmount = .seconds(3)
    private static let busyTime: TimeAmount = .seconds(7)
    private static let surveyInterval: TimeAmount = .minutes(1)
    private static let comparisonInterval: TimeAmount = .minutes(10)

    private var own: Set<String> = []
    private var busyUntil: NIODeadline = .distantPast
    private var nextSurvey: NIODeadline = .distantPast
    private var nextComparison: NIODeadline

    package init(now: NIODeadline) {
        self.nextComparison = now + Self.surveyInterval
    }

    package func interval(now: NIODeadline) -> TimeAmount {
        now < self.busyUntil ? Self.busyInterval : Self.quietInterval
    }

    package mutating func onChange(now: NIODeadline) {
        self.busyUntil = now + Self.busyTime
        self.nextSurvey = now
    }

    /// - Parameter hasDifferences: the last comparison has failed.
    package mutating func plan(own alerts: [Alert], hasDifferences: Bool, now: NIODeadline) -> Plan {
        let own = Set(alerts.map { "\($0.severity) \($0.identity)" })
        let hasChanged: Bool = exchange(&self.own, with: own) != own
        if hasChanged { self.onChange(now: now) }
        let surveys: Bool = now >= self.nextSurvey
        let compares: Bool = surveys && (hasDifferences || now >= self.nextComparison)
        if surveys { self.nextSurvey = now + Self.surveyInterval }
        if compares { self.nextComparison = now + Self.comparisonInterval }
        return Plan(surveys: surveys, compares: compares, notifiesPeers: hasChanged)
    }
}
