/// What the checks of one or more runs have covered.
struct Tally {
    struct Count {
        var checked = 0
        /// The checks that failed, but that a fault excused.
        var excused = 0
    }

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
    /// The excused QoS 2 jobs that MQTT forbids giving to another member, which needs no fault.
    var endedJobs = 0
    private(set) var runs = 0
    private(set) var counted = 0
    private var findings: [String: Int] = [:]
    private var causes: [Finding.Cause: Int] = [:]

    mutating func add(_ simulation: ClusterSimulation) {
        self.runs += 1
        self.endedJobs += simulation.tally.endedJobs
        for (_, count) in Self.columns {
            self[keyPath: count].checked += simulation.tally[keyPath: count].checked
            self[keyPath: count].excused += simulation.tally[keyPath: count].excused
        }
        self.counted += simulation.findings.count(where: \.isCounted)
        for finding in simulation.findings { self.findings[finding.label, default: 0] += 1 }
        for cause in simulation.findings.compactMap(\.cause) { self.causes[cause, default: 0] += 1 }
    }

    /// How many anomalies may be counted. The constant allows for one affected queue in a small sample.
    func ceiling(for weather: ClusterSimulation.Weather) -> Int {
        switch weather {
        case .links: 0
        case .pauses, .crashes, .partitions, .all: 30 + self.deliveries.checked / 1_000
        case .outages, .sites, .pair, .machines: 30 + self.deliveries.checked / 4_000
        }
    }

    /// The excuses and named causes that are so frequent that they may hide a fault.
    ///
    /// Each rate is about twice the highest usual one. The constants allow for one burst in a small sample.
    func excesses(for weather: ClusterSimulation.Weather) -> [String] {
        let percent = weather == .links ? 0 : weather == .pair ? 4 : weather.isOperated ? 1 : 8
        var counts = Self.columns.map { name, column in
            let count = self[keyPath: column]
            let withoutFaults = column == \.jobs ? min(self.endedJobs, 10) : 0
            let burst = weather == .links ? withoutFaults : column == \.deliveries ? 200 : 10
            return (name: "excused \(name)", count: count.excused, ceiling: burst + count.checked * percent / 100)
        }
        for (cause, count) in self.causes {
            let (burst, perMille) =
                switch cause {
                case .resent: (600, weather.isOperated ? 60 : 250)
                case .unsettled: (200, weather.isOperated ? 12 : 70)
                case .newSession: (30, 12)
                default: (30, 7)
                }
            counts.append((cause.rawValue, count, burst + self.deliveries.checked * perMille / 1_000))
        }
        return counts.filter { $0.count > $0.ceiling }.map { "\($0.name): \($0.count) > \($0.ceiling)" }.sorted()
    }

    func report(for weather: ClusterSimulation.Weather) -> String {
        let lines =
            Self.columns.map { "\($0) checked=\(self[keyPath: $1].checked) excused=\(self[keyPath: $1].excused)" }
            + self.findings.map { "\($0) count=\($1)" }.sorted()
            + ["runs=\(self.runs) counted=\(self.counted) ceiling=\(self.ceiling(for: weather))"]
        return lines.map { "TOTAL profile=\(weather.rawValue) \($0)" }.joined(separator: "\n")
    }
}
