import Testing

@testable import Cluster
@testable import DunlinClusterCore

/// Tests only the comparison, using reports that the test constructs.
@Suite("Comparing reports of a cluster")
struct ClusterCheckTests {
    private static let names = ["a", "b", "c"]

    /// The reports of three nodes that agree on everything.
    private static func reports() -> [String: CheckReport] {
        Dictionary(
            uniqueKeysWithValues: names.map { name in
                var report = CheckReport(request: 1, retainedCount: 3)
                report.retainedDigests[7] = 70
                report.states = [table(of: name)]
                report.peers = names.filter { $0 != name }.map {
                    CheckReport.Peer(name: $0, epoch: 1, table: table(of: $0))
                }
                return (name, report)
            }
        )
    }

    private static func table(of name: String, sequence: UInt64 = 5) -> TableState {
        let number = UInt64(names.firstIndex(of: name) ?? 0)
        return TableState(sequence: sequence, count: sequence - number, digest: sequence * 1_000 + number)
    }

    private static func responses(_ reports: [String: CheckReport]) -> [CheckResponse] {
        names.map { name in
            CheckResponse(name: name, epoch: 1, outcome: reports[name].map { .report($0) } ?? .unresponsive)
        }
    }

    private static func check(_ rounds: [String: CheckReport]...) -> ClusterCheck {
        var check = ClusterCheck()
        for reports in rounds { check.add(responses(reports)) }
        return check
    }

    @Test("a cluster check has no findings if all nodes agree")
    func equal() {
        let check = Self.check(Self.reports())
        #expect(check.findings == [])
        #expect(check.tallies.members == .init(good: 3, all: 3))
        #expect(check.tallies.links == .init(good: 6, all: 6))
        #expect(check.tallies.replicas == .init(good: 6, all: 6))
        #expect(check.tallies.retained == .init(good: 3, all: 3))
        #expect(check.retainedCount == 3)
    }

    @Test("a cluster check of a single node has no findings")
    func alone() {
        var check = ClusterCheck()
        check.add([CheckResponse(name: "a", epoch: 1, outcome: .report(CheckReport(request: 1)))])
        #expect(check.findings == [] && check.tallies.members.all == 1 && check.tallies.replicas.all == 0)
    }

    @Test("a cluster check reports a copy of a subscription table with the right version but a wrong digest or count")
    func tampered() {
        for change in [{ $0.digest ^= 1 }, { $0.count += 1 }] as [(inout TableState) -> Void] {
            var reports = Self.reports()
            var replica = Self.table(of: "a")
            change(&replica)
            reports["c"]?.peers[0].table = replica
            let check = Self.check(reports, reports, reports)
            #expect(check.findings == [.table(of: "a", at: "c", replica: replica, own: Self.table(of: "a"))])
            #expect(check.tallies.replicas == .init(good: 5, all: 6))
        }
    }

    @Test("a cluster check reports a copy of a subscription table that stays at an old version")
    func behind() {
        var reports = Self.reports()
        let old = Self.table(of: "a", sequence: 4)
        reports["a"]?.states = [old, Self.table(of: "a")]
        reports["b"]?.peers[0].table = old
        let check = Self.check(reports, reports)
        #expect(check.findings == [.table(of: "a", at: "b", replica: old, own: Self.table(of: "a"))])
    }

    @Test("a cluster check accepts a subscription table copy whose version the table's node confirms in a later round")
    func busyTable() {
        // In the first round, the table replicas are newer than the table that node a reports. In the second round,
        // node a also lists the state that those replicas had.
        var first = Self.reports()
        var second = Self.reports()
        let seen = Self.table(of: "a", sequence: 8)
        first["b"]?.peers[0].table = seen
        first["c"]?.peers[0].table = seen
        second["a"]?.states = [Self.table(of: "a", sequence: 8), Self.table(of: "a", sequence: 90)]
        second["b"]?.peers[0].table = Self.table(of: "a", sequence: 50)
        second["c"]?.peers[0].table = Self.table(of: "a", sequence: 90)
        #expect(Self.check(first).findings.count == 2)
        #expect(Self.check(first, second).findings == [])
    }

    @Test("a cluster check reports a copy of a subscription table that is missing or from another boot epoch")
    func otherEpochs() {
        var reports = Self.reports()
        reports["b"]?.peers[0].epoch = 0
        reports["c"]?.peers.removeFirst()
        #expect(Self.check(reports).findings == [.otherEpoch(of: "a", at: "b", epoch: 0), .unknown("a", at: "c")])
    }

    @Test("a cluster check reports differing retained messages only if the same hash bucket differs in every round")
    func retained() {
        var first = Self.reports()
        var second = Self.reports()
        first["b"]?.retainedDigests[7] = 71
        second["b"]?.retainedDigests[9] = 1
        #expect(Self.check(first, second).findings == [])
        first["b"]?.retainedDigests[9] = 1
        first["b"]?.retainedCount = 4
        second["b"]?.retainedCount = 4
        let check = Self.check(first, second)
        #expect(check.findings == [.retained(at: "b", count: 4, buckets: 1, other: "a", otherCount: 3)])
        #expect(check.tallies.retained == .init(good: 2, all: 3))
    }

    @Test("a cluster check reports an unresponsive member, and assesses its links from the other nodes' reports")
    func unresponsive() {
        var reports = Self.reports()
        reports["c"] = nil
        reports["b"]?.peers[1].isIncomingUp = false
        reports["b"]?.peers[0].isOutgoingUp = false
        reports["b"]?.peers[0].reason = "no"
        let check = Self.check(reports)
        #expect(
            check.findings == [
                .unresponsive("c"), .linkDown(from: "b", to: "a", reason: "no"),
                .linkDown(from: "c", to: "b", reason: ""),
            ]
        )
        #expect(check.tallies.members == .init(good: 2, all: 3))
        #expect(check.tallies.links == .init(good: 4, all: 6))
        #expect(check.tallies.replicas == .init(good: 2, all: 2))
    }

    @Test("a cluster check reports a member that only one other node knows")
    func unknownNode() {
        var reports = Self.reports()
        reports["b"]?.peers.append(CheckReport.Peer(name: "x", epoch: 1))
        #expect(Self.check(reports).findings == [.unknownMember("x", knownBy: "b")])
    }

    @Test("a cluster check does not report a difference that disappears in a later round")
    func healed() {
        var first = Self.reports()
        first["c"] = nil
        first["b"]?.peers[0].isOutgoingUp = false
        first["b"]?.peers[0].table = TableState()
        #expect(Self.check(first).findings.count == 3)
        #expect(Self.check(first, Self.reports()).findings == [])
    }

    @Test("a check report on many peers is split into parts that fit into link frames, without losing a peer")
    func parts() throws {
        var report = CheckReport(request: 9)
        report.states = (0..<256).map { TableState(sequence: .max - $0, count: .max, digest: .max) }
        report.peers = (0..<150).map {
            let name = String(repeating: "n", count: 252) + "\($0 + 100)"
            return CheckReport.Peer(
                name: name,
                epoch: .max,
                reason: String(repeating: "r", count: 300),
                table: TableState(sequence: .max, count: .max, digest: .max)
            )
        }
        let parts = report.parts
        #expect(parts.map(\.isLast) == [false, false, true])
        var peers: [CheckReport.Peer] = []
        for part in parts {
            var decoder = LinkFrameDecoder(frameBytesMax: 64 << 10)
            LinkFrame.checkReport(part).encode(into: &decoder.buffer)
            guard case .checkReport(let read)? = try decoder.next() else {
                Issue.record("no report")
                return
            }
            #expect(read.states == report.states)
            peers += read.peers
        }
        #expect(peers.map(\.name) == report.peers.map(\.name))
        #expect(peers.allSatisfy { $0.reason.utf8.count == 256 })
    }

    /// Checks a cluster whose nodes have these wall clocks, in seconds.
    private static func check(clocks: [String: UInt64]) -> ClusterCheck {
        var reports = self.reports()
        for name in reports.keys { reports[name]?.wallMilliseconds = clocks[name, default: 0] * 1_000 }
        return self.check(reports)
    }

    @Test("in a cluster of three, a check reports the node whose clock is far off, even if that node runs the check")
    func clocks() {
        let day: UInt64 = 86_400
        #expect(Self.check(clocks: ["a": day, "b": day + 60, "c": day - 60]).findings == [])
        #expect(
            Self.check(clocks: ["a": day, "b": 3 * day, "c": day + 1]).findings
                == [.clock(of: "b", lead: Int64(2 * day - 1) * 1_000, other: "c")]
        )
        #expect(
            Self.check(clocks: ["a": 0, "b": day, "c": day]).findings
                == [.clock(of: "a", lead: -Int64(day) * 1_000, other: "b")]
        )
    }

    @Test("a cluster check reports a node without an in-sync replica, unless the replica is in sync in a later round")
    func withoutReplicaNode() {
        var reports = Self.reports()
        reports["b"]?.lacksReplica = true
        #expect(Self.check(reports).findings == [.withoutReplica("b")])
        #expect(Self.check(reports, Self.reports()).findings == [])
    }

    @Test("if only two nodes respond to a cluster check and their clocks differ, the peer's clock is reported as wrong")
    func twoClocks() {
        var reports = Self.reports()
        reports["b"]?.wallMilliseconds = 61_000
        reports["c"] = nil
        #expect(Self.check(reports).findings.contains(.clock(of: "b", lead: 61_000, other: "a")))
    }
}
