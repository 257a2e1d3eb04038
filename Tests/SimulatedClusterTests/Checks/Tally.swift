/// What the checks of one or more runs have covered.
struct Tally {
    struct Count {
        var checked = 0
        /// The checks that failed, but that a fault excused.
        var excused = 0
    }

    private typealias Limit = (name: String, count: Int, ceiling: Int)

    private static var columns: [(name: String, count: WritableKeyPath<Tally, Count>)] {
        [
            ("deliveries", \.deliveries), ("deletions", \.deletions), ("jobs", \.jobs), ("retained", \.retained),
            ("wills", \.wills), ("disconnects", \.disconnects), ("recoveries", \.recoveries),
            ("missing members", \.missingMembers),
        ]
    }

    var deliveries = Count()
    var deletions = Count()
    var jobs = Count()
    var retained = Count()
    var wills = Count()
    var disconnects = Count()
    var recoveries = Count()
    var missingMembers = Count()
    /// The number of excused QoS 2 jobs that MQTT forbids giving to another member. They can be lost without a fault.
    var endedJobs = 0
    private(set) var runs = 0
    /// The incidents that have no cause.
    private var counted: Int = 0
    /// The duplicates that no incident covers.
    private var settled: Int = 0
    private var findings: [String: Int] = [:]
    /// The incidents of each cause.
    private var causes: [Finding.Cause: Int] = [:]

    mutating func add(_ simulation: ClusterSimulation) {
        self.runs += 1
        self.endedJobs += simulation.tally.endedJobs
        for (_, count) in Self.columns {
            self[keyPath: count].checked += simulation.tally[keyPath: count].checked
            self[keyPath: count].excused += simulation.tally[keyPath: count].excused
        }
        for finding in simulation.findings { self.findings[finding.label, default: 0] += 1 }
        var incidents: [String: Set<Finding.Incident>] = [:]
        for finding in simulation.findings where finding.cause != .retransmitted {
            if case .incident(let incident) = finding.scope {
                guard incidents[finding.label, default: []].insert(incident).inserted else { continue }
            }
            if finding.scope == .settled { self.settled += 1 }
            if finding.isCounted { self.counted += 1 }
            if let cause = finding.cause { self.causes[cause, default: 0] += 1 }
        }
    }

    /// Describes each excuse or cause that exceeds its ceiling, and so may hide a fault.
    func excesses(for profile: ClusterSimulation.FaultProfile) -> [String] {
        (self.lossLimits(for: profile) + self.incidentLimits(for: profile))
            .filter { $0.count > $0.ceiling }.map { "\($0.name): \($0.count) > \($0.ceiling)" }
    }

    /// Returns the ceilings on excused losses. Each is a percentage of the checks, about twice the highest that runs
    /// usually reach, plus a constant that allows for one burst in a small sample.
    private func lossLimits(for profile: ClusterSimulation.FaultProfile) -> [Limit] {
        let percent = profile == .links ? 0 : profile == .pair ? 4 : profile.isOperated ? 1 : 8
        return Self.columns.map { name, column in
            let count = self[keyPath: column]
            let withoutFaults = column == \.jobs ? min(self.endedJobs, 10) : 0
            let burst = profile == .links ? withoutFaults : column == \.deliveries ? 200 : 10
            return (name: "excused \(name)", count: count.excused, ceiling: burst + count.checked * percent / 100)
        }
    }

    /// Returns the ceilings on incidents. Each is a share of the deliveries, 1.5 to 4 times the highest that runs
    /// usually reach, plus a constant. The constant matters in a small sample, whose incidents cluster in a few runs.
    private func incidentLimits(for profile: ClusterSimulation.FaultProfile) -> [Limit] {
        func ceiling(perMille: Double) -> Int { 30 + Int(Double(self.deliveries.checked) * perMille / 1_000) }
        let causes = self.causes.sorted { $0.key.rawValue < $1.key.rawValue }.map { cause, count -> Limit in
            let isFrequent = cause == .resent || (cause == .newSession && !profile.isOperated)
            return (cause.rawValue, count, ceiling(perMille: isFrequent ? 12 : profile == .pair ? 3 : 7))
        }
        let counted = profile == .links ? 0 : ceiling(perMille: profile.isOperated ? 0.25 : 1)
        return causes + [("counted", self.counted, counted), ("settled", self.settled, ceiling(perMille: 1))]
    }

    func report(for profile: ClusterSimulation.FaultProfile) -> String {
        let lines =
            Self.columns.map { "\($0) checked=\(self[keyPath: $1].checked) excused=\(self[keyPath: $1].excused)" }
            + self.findings.map { "\($0) count=\($1)" }.sorted()
            + self.incidentLimits(for: profile).map { "\($0.name) incidents=\($0.count) ceiling=\($0.ceiling)" }
            + ["runs=\(self.runs)"]
        return lines.map { "TOTAL profile=\(profile.rawValue) \($0)" }.joined(separator: "\n")
    }
}
