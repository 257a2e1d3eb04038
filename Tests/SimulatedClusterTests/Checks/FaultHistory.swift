/// Records when nodes could not hear from each other, so that rules can tell what a node was able to know.
struct FaultHistory {
    /// A period in which a serving node had no working link with another running node.
    struct Separation {
        var observer: Int
        var target: Int
        var start: UInt64
        var end: UInt64
        /// Whether one of the two nodes did not consider the other a member, and so did not wait for it.
        var isDeclared: Bool

        /// False for a link that was reset and reconnected before any timeout.
        var isSignificant: Bool { self.isDeclared || self.end - self.start >= 2 * FaultHistory.samplingInterval }
    }

    struct Pause {
        var epoch: UInt64
        var start: UInt64
        var end: UInt64
    }

    /// The end of a process.
    struct Exit {
        var node: Int
        var time: UInt64
        var isGraceful: Bool
        /// The running nodes whose replicas the process considered in sync.
        var replicas: [Int]
        /// The clients whose sessions the process had, except provisional sessions.
        var clients: Set<Int>
        /// For each client, the other nodes that may have had a copy of its session.
        var otherReplicas: [Int: Set<Int>]
        var epoch: UInt64 = 0
        /// Whether the process's replicas must have been in sync: the cluster has replicas, and no fault excuses a
        /// missing one.
        var wasReplicated = false
    }

    static let second: UInt64 = 1_000_000_000
    static let samplingInterval: UInt64 = 100_000_000

    private(set) var separations: [Separation] = []
    var pauses: [Pause] = []
    var exits: [Exit] = []
    var linkResets: [UInt64] = []
    /// The node and start time of each process, by boot epoch.
    var starts: [UInt64: (node: Int, time: UInt64)] = [:]
    /// When each node's disk was last replaced.
    var diskReplacements: [Int: UInt64] = [:]

    mutating func noteSeparation(of observer: Int, from target: Int, isDeclared: Bool, at time: UInt64) {
        let last = self.separations.lastIndex { $0.observer == observer && $0.target == target }
        if let last, time - self.separations[last].end <= Self.samplingInterval {
            self.separations[last].end = time
            if isDeclared { self.separations[last].isDeclared = true }
        } else {
            self.separations.append(
                Separation(observer: observer, target: target, start: time, end: time, isDeclared: isDeclared)
            )
        }
    }

    /// Returns the separations that overlap a period and for which `isSignificant` is true.
    func separated(from start: UInt64, to end: UInt64 = .max) -> [Separation] {
        self.separations.filter { (separation: Separation) -> Bool in
            let earliest: UInt64 = separation.start - Self.samplingInterval
            let latest: UInt64 = separation.end + Self.samplingInterval
            return separation.isSignificant && earliest <= end && latest >= start
        }
    }

    func wasSeparated(_ observer: Int, _ target: Int, from start: UInt64, to end: UInt64) -> Bool {
        self.separated(from: start, to: end).contains { $0.observer == observer && $0.target == target }
    }

    /// Whether anything may have delayed replication in a period.
    func wasDisturbed(during period: Range<UInt64>) -> Bool {
        let times: [UInt64] = self.linkResets + self.exits.map(\.time) + self.starts.values.map(\.time)
        if times.contains(where: period.contains) { return true }
        if self.pauses.contains(where: { period.overlaps($0.start...$0.end) }) { return true }
        return self.separations.contains { period.overlaps($0.start...$0.end) || $0.start == period.upperBound }
    }

    /// Whether any process has ended or started, or any two nodes have been separated.
    func hasFault(since time: UInt64) -> Bool {
        if self.exits.contains(where: { $0.time >= time }) { return true }
        return self.starts.values.contains { $0.time >= time } || !self.separated(from: time).isEmpty
    }
}
