/// What this node knows about sessions of which provisional copies may exist.
struct OriginalSessions: Sendable {
    enum Status: Sendable {
        case unknown
        /// The session has ended at its own node, which has dealt with its will.
        case ended
        /// The process that held the session is proven dead.
        case nodeDead
    }

    private static let deadNodesMax: Int = 64

    /// Session numbers by boot epoch, in two generations.
    private var endedHere: (recent: NumberRuns, older: NumberRuns) = (NumberRuns(), NumberRuns())
    private var endedElsewhere: NumberRuns = NumberRuns()
    private var deadNodes: [UInt64] = []

    /// The sessions that have ended at this node.
    var ended: NumberRuns {
        var all: NumberRuns = self.endedHere.older
        all.formUnion(self.endedHere.recent)
        return all
    }

    func status(of home: SessionHome, client: ClientID) -> Status {
        if EndedSessionLog.list(self.endedElsewhere, contains: client, at: home) { return .ended }
        let sets: [NumberRuns] = [self.endedHere.recent, self.endedHere.older, self.endedElsewhere]
        if sets.contains(where: { $0.contains(home.number, in: home.node) }) { return .ended }
        return self.deadNodes.contains(home.node) ? .nodeDead : .unknown
    }

    mutating func onEnded(_ home: SessionHome) {
        self.endedHere.recent.insert(home.number, in: home.node)
        self.endedHere.recent.trim(toAbout: NumberRuns.runsMax)
    }

    /// - Returns: whether the known set has changed.
    mutating func onEndedElsewhere(_ sessions: NumberRuns) -> Bool {
        let before: NumberRuns = self.endedElsewhere
        self.endedElsewhere.trim(toAbout: 4 * NumberRuns.runsMax)
        self.endedElsewhere.formUnion(sessions)
        return self.endedElsewhere != before
    }

    /// - Returns: false if the process was already known to be dead.
    mutating func onDead(node: UInt64) -> Bool {
        guard !self.deadNodes.contains(node) else { return false }
        self.deadNodes = self.deadNodes.suffix(Self.deadNodesMax - 1) + [node]
        return true
    }

    /// Forgets the sessions that ended before the last call. The cluster must have been healthy since then, so that no
    /// copy of them is left.
    mutating func age() {
        self.endedHere = (NumberRuns(), self.endedHere.recent)
        self.endedElsewhere = NumberRuns()
    }
}
