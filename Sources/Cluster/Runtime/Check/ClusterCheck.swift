import DunlinClusterCore
import LocalBroker

/// Compares the state that the members of a cluster share.
///
/// Messages and subscriptions change all the time, and the reports of one round are made at slightly different moments.
/// The check therefore considers several rounds.
///
/// A table's replica is compared with the original at the same sequence number. The replica passes if the two are equal
/// in any round, provided that this sequence number is at least the one that the original had when the check began.
/// Retained messages have no sequence number, so each bucket must equal the asking node's in one of the rounds.
///
/// A value without I/O or clock.
package struct ClusterCheck: Sendable {
    private struct Pair: Hashable {
        var origin: NodeID
        var holder: NodeID
    }

    /// All states that a node has reported of its own table, by sequence number.
    private struct Origin {
        /// The sequence number of the latest table state in the node's first report.
        var first: UInt64
        var states: [UInt64: TableState] = [:]
    }

    private var responses: [CheckResponse] = []
    private var origins: [NodeID: Origin] = [:]
    /// The replicas' states in the previous round. A later report of the original may show what they should have been.
    private var observed: [Pair: TableState] = [:]
    private var equal: Set<Pair> = []
    /// For each node, the buckets that were found equal to the first node's.
    private var equalBuckets: [NodeID: [Bool]] = [:]
    package private(set) var tallies = Tallies()
    package private(set) var findings: [CheckFinding] = []

    package init() {}

    // MARK: Rounds

    /// - Parameter responses: one round's responses, beginning with that of the asking node.
    package mutating func add(_ responses: [CheckResponse]) {
        self.responses = responses
        for (node, report) in self.reports {
            var origin = self.origins[node] ?? Origin(first: report.states.last?.sequence ?? 0)
            for state in report.states { origin.states[state.sequence] = state }
            self.origins[node] = origin
        }
        for (holder, report) in self.reports {
            for peer in report.peers {
                let pair = Pair(origin: NodeID(name: peer.name, epoch: peer.epoch), holder: holder)
                let seen = [self.observed[pair], peer.table].compactMap(\.self)
                if seen.contains(where: { self.isEqual($0, in: pair.origin) }) { self.equal.insert(pair) }
                self.observed[pair] = peer.table
            }
        }
        self.compareRetained()
        self.evaluate()
    }

    private func isEqual(_ replica: TableState, in node: NodeID) -> Bool {
        guard let origin = self.origins[node], replica.sequence >= origin.first else { return false }
        return origin.states[replica.sequence] == replica
    }

    private mutating func compareRetained() {
        guard let own = self.reports.first?.report else { return }
        for (node, report) in self.reports {
            let known = self.equalBuckets[node] ?? own.retainedDigests.map { _ in false }
            let now: [Bool] = zip(own.retainedDigests, report.retainedDigests).map { $0 == $1 }
            self.equalBuckets[node] = zip(known, now).map { $0 || $1 }
        }
    }

    private var reports: [(node: NodeID, report: CheckReport)] {
        self.responses.compactMap { response in
            guard case .report(let report) = response.outcome else { return nil }
            return (NodeID(name: response.name, epoch: response.epoch), report)
        }
    }

    // MARK: Results

    /// How many items were checked, and how many of them passed.
    package struct Tally: Hashable, Sendable {
        package var good = 0
        package var all = 0

        fileprivate mutating func count(_ isGood: Bool) {
            self.all += 1
            if isGood { self.good += 1 }
        }
    }

    package struct Tallies: Hashable, Sendable {
        /// Members that responded.
        package var members = Tally()
        package var links = Tally()
        /// Replicas of subscription tables, where both the table's node and the replica's node responded.
        package var replicas = Tally()
        /// Nodes with the same retained messages as the asking node, which is counted too.
        package var retained = Tally()
    }

    /// Whether `tallies.members` counts this member.
    package func includes(_ name: String) -> Bool { self.responses.contains(where: { $0.name == name }) }

    /// The number of the asking node's retained messages.
    package var retainedCount: UInt64 { self.reports.first?.report.retainedCount ?? 0 }

    private mutating func evaluate() {
        var tallies = Tallies()
        var findings: [CheckFinding] = []
        self.checkResponses(&tallies.members, &findings)
        self.checkLinks(&tallies.links, &findings)
        self.checkReplicas(&tallies.replicas, &findings)
        self.checkRetained(&tallies.retained, &findings)
        self.checkClocks(&findings)
        self.checkReplication(&findings)
        self.tallies = tallies
        self.findings = findings
    }

    private func checkReplication(_ findings: inout [CheckFinding]) {
        for (node, report) in self.reports {
            if report.lacksReplica {
                findings.append(.withoutReplica(node.name))
            } else if report.missingReplicas > 0 {
                findings.append(.missingReplicas(node.name, count: report.missingReplicas))
            }
            if report.lacksZones { findings.append(.missingZones(node.name)) }
            if report.unsafeBacklog > 0 {
                findings.append(.unsafeBacklog(node.name, messages: report.unsafeBacklog))
            }
        }
    }

    private func checkResponses(_ tally: inout Tally, _ findings: inout [CheckFinding]) {
        for response in self.responses {
            switch response.outcome {
            case .report:
                tally.count(true)
            case .unresponsive:
                tally.count(false)
                findings.append(.unresponsive(response.name))
            case .unlinked(let reason):
                tally.count(false)
                findings.append(.unlinked(response.name, reason: reason))
            }
        }
        let known = Set(self.responses.map(\.name))
        for (node, report) in self.reports {
            for peer in report.peers where !known.contains(peer.name) {
                findings.append(.unknownMember(peer.name, knownBy: node.name))
            }
        }
    }

    /// A link's initiator reports whether it is open. If the initiator did not respond, the acceptor's report is used.
    private func checkLinks(_ tally: inout Tally, _ findings: inout [CheckFinding]) {
        let heard = Set(self.reports.map(\.node.name))
        for (node, report) in self.reports {
            for peer in report.peers {
                tally.count(peer.isOutgoingUp)
                if !peer.isOutgoingUp {
                    findings.append(.linkDown(from: node.name, to: peer.name, reason: peer.reason))
                }
                guard !heard.contains(peer.name) else { continue }
                tally.count(peer.isIncomingUp)
                if !peer.isIncomingUp { findings.append(.linkDown(from: peer.name, to: node.name, reason: "")) }
            }
        }
    }

    private func checkReplicas(_ tally: inout Tally, _ findings: inout [CheckFinding]) {
        let reports = self.reports
        for (holder, report) in reports {
            let peers = Dictionary(report.peers.map { ($0.name, $0) }) { first, _ in first }
            for (origin, ownReport) in reports where holder != origin {
                let isEqual = self.equal.contains(Pair(origin: origin, holder: holder))
                tally.count(isEqual)
                guard !isEqual else { continue }
                guard let peer = peers[origin.name] else {
                    findings.append(.unknown(origin.name, at: holder.name))
                    continue
                }
                guard peer.epoch == origin.epoch else {
                    findings.append(.otherEpoch(of: origin.name, at: holder.name, epoch: peer.epoch))
                    continue
                }
                let own = ownReport.states.last ?? TableState()
                findings.append(.table(of: origin.name, at: holder.name, replica: peer.table, own: own))
            }
        }
    }

    /// With three or more clocks the median is the reference, and with two the asking node's. Response times are small
    /// compared with the allowed difference.
    private func checkClocks(_ findings: inout [CheckFinding]) {
        let clocks = self.reports.map { node, report in
            (name: node.name, time: Int64(clamping: report.wallMilliseconds))
        }
        let sorted = clocks.sorted { ($0.time, $0.name) < ($1.time, $1.name) }
        guard let reference = clocks.count > 2 ? sorted[(sorted.count - 1) / 2] : clocks.first else { return }
        for clock in clocks where (clock.time - reference.time).magnitude > ClockReading.differenceMax {
            findings.append(.clock(of: clock.name, lead: clock.time - reference.time, other: reference.name))
        }
    }

    private func checkRetained(_ tally: inout Tally, _ findings: inout [CheckFinding]) {
        guard let own = self.reports.first else { return }
        for (node, report) in self.reports {
            let differing = self.equalBuckets[node]?.count { !$0 } ?? 0
            tally.count(differing == 0)
            guard differing > 0 else { continue }
            findings.append(
                .retained(
                    at: node.name,
                    count: report.retainedCount,
                    buckets: differing,
                    other: own.node.name,
                    otherCount: own.report.retainedCount
                )
            )
        }
    }
}
