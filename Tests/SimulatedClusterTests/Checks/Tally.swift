/// What the checks of one or more runs have covered.
struct Tally {
    struct Count {
        var checked = 0
        /// The checks that failed, but that a fault excused.
        var excused = 0
    }

    private static var columns: [(name: String, count: WritableKeyPath<Tally, Count>)] {
        [
            ("deliveries", \.deliveries), ("jobs", \.jobs), ("retained", \.retained), ("wills", \.wills),
            ("disconnects", \.disconnects), ("recoveries", \.recoveries),
        ]
    }

    var deliveries = Count()
    var jobs = Count()
    var retained = Count()
    var wills = Count()
    var disconnects = Count()
    var recoveries = Count()
    private(set) var runs = 0
    private(set) var counted = 0
    private var findings: [String: Int] = [:]

    mutating func add(_ simulation: ClusterSimulation) {
        self.runs += 1
        for (_, count) in Self.columns {
            self[keyPath: count].checked += simulation.tally[keyPath: count].checked
            self[keyPath: count].excused += simulation.tally[keyPath: count].excused
        }
        self.counted += simulation.findings.count(where: \.isCounted)
        for finding in simulation.findings { self.findings[finding.label, default: 0] += 1 }
    }

    /// How many anomalies may be counted. The constant allows for one affected queue in a small sample.
    func ceiling(for weather: ClusterSimulation.Weather) -> Int {
        switch weather {
        case .links: 0
        case .pauses, .crashes, .partitions, .all: 30 + self.deliveries.checked / 1_000
        case .outages, .sites, .pair: 30 + self.deliveries.checked / 4_000
        }
    }

    func report(for weather: ClusterSimulation.Weather) -> String {
        let lines =
            Self.columns.map { "\($0) checked=\(self[keyPath: $1].checked) excused=\(self[keyPath: $1].excused)" }
            + self.findings.map { "\($0) count=\($1)" }.sorted()
            + ["runs=\(self.runs) counted=\(self.counted) ceiling=\(self.ceiling(for: weather))"]
        return lines.map { "TOTAL profile=\(weather.rawValue) \($0)" }.joined(separator: "\n")
    }
}
