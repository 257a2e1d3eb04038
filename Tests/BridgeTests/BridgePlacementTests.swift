import DunlinBridgeCore
import NIOCore
import Testing

extension PlacementReport {
    static var standby: PlacementReport { PlacementReport().with { $0.isEligible = true } }
    static var holder: PlacementReport { Self.standby.with { $0.holdsSession = true } }
    static var active: PlacementReport { Self.failing(0).with { $0.isConnected = true } }

    static func failing(_ seconds: Int) -> PlacementReport {
        Self.holder.with {
            $0.isRunning = true
            $0.hasStarted = true
            $0.isAttached = true
            $0.networkFailureSeconds = seconds
        }
    }

    func with(_ change: (inout PlacementReport) -> Void) -> PlacementReport {
        var report = self
        change(&report)
        return report
    }
}

/// Node `m`, which polls once a second. A nil report stands for no response.
struct PlacementDriver {
    var placement = BridgePlacement(node: "m")
    var history = PeerActivityTracker()
    var peers = PlacementPeers()
    var own = PlacementReport.standby
    var absences = PeerActivityTracker.AbsentPeers()
    var epoch: UInt64 = 1
    var now = NIODeadline.uptimeNanoseconds(0)

    @discardableResult
    mutating func poll(_ reports: [String: PlacementReport?]) -> BridgePlacement.Action? {
        self.now = self.now + .seconds(1)
        let responses = reports.map { node, report in
            PlacementPeers.Response(node: node, bootEpoch: self.epoch, reports: report.map { ["hq": $0] })
        }
        self.peers.onPoll(responses, now: self.now)
        let peers = self.peers.peers(of: "hq")
        self.history.onPoll(
            isRunning: self.own.isRunning,
            peers: peers,
            absences: self.absences,
            isEligible: { $0 != "excluded" },
            now: self.now
        )
        return self.placement.onPoll(own: self.own, peers: peers, now: self.now)
    }

    /// Expects `seconds` polls without an action, followed by a poll that returns `action`.
    mutating func expect(
        _ action: BridgePlacement.Action?,
        after seconds: Int,
        _ reports: [String: PlacementReport?],
        sourceLocation: SourceLocation = #_sourceLocation
    ) {
        let actions = (0...seconds).map { _ in self.poll(reports) }
        let expected: [BridgePlacement.Action?] = Array(repeating: nil, count: seconds) + [action]
        #expect(actions == expected, sourceLocation: sourceLocation)
    }

    mutating func probed(_ succeeded: Bool) { self.placement.onProbe(succeeded: succeeded, now: self.now) }
}

@Suite("Placement of a bridge")
struct BridgePlacementTests {
    @Test("nodes take turns to start a bridge: first the node that stores its session, then the others in name order")
    func turns() {
        let rows: [(PlacementReport, [String: PlacementReport?], Int)] = [
            (.standby, [:], 0),
            (.standby, ["z": .standby], 0),
            (.standby, ["a": .standby, "b": .standby, "z": .standby], 2),
            (.standby, ["a": PlacementReport()], 0),
            (.standby, ["a": PlacementReport().with { $0.holdsSession = true }], 0),
            (.standby, ["z": .holder], 5),
            (.holder, ["a": .standby], 0),
            (.holder, ["a": .holder], 1),
            (.holder, ["z": nil], 3),
        ]
        for (own, reports, seconds) in rows {
            var node = PlacementDriver(own: own)
            node.expect(.start, after: seconds, reports)
        }
    }

    @Test("a node that may not run a bridge neither starts it nor probes the remote broker")
    func ineligible() {
        var node = PlacementDriver(own: PlacementReport())
        node.expect(nil, after: 100, [:])
        node.expect(nil, after: 100, ["a": .failing(100)])
    }

    @Test("a standby node starts a bridge as soon as the node that ran it is declared dead, and not before")
    func death() {
        var node = PlacementDriver()
        node.expect(nil, after: 100, ["z": .active])
        node.expect(nil, after: 30, ["z": nil])
        node.expect(.start, after: 0, [:])
    }

    @Test(
        "a standby node starts a bridge once the active node has restarted or been unresponsive for a minute",
        arguments: [false, true]
    )
    func outdatedReport(restarts: Bool) {
        var node = PlacementDriver()
        node.poll(["a": .active])
        if restarts { node.epoch += 1 }
        node.expect(.start, after: restarts ? 3 : 60, ["a": nil])
    }

    @Test("a node that lost a bridge to a peer waits before restarting the bridge, even if no peer reports running it")
    func displaced() {
        var node = PlacementDriver()
        node.placement.onDisplaced(now: node.now)
        node.expect(.start, after: 1, ["z": .standby])
    }

    @Test("after a bridge has been failing for 30 s, a standby node takes over only if it can reach the remote broker")
    func failedModem() {
        var node = PlacementDriver()
        node.expect(nil, after: 10, ["a": .failing(29)])
        node.expect(.probe, after: 0, ["a": .failing(30)])
        node.expect(nil, after: 20, ["a": .failing(30)])
        node.probed(false)
        node.expect(.probe, after: 9, ["a": .failing(30)])
        node.probed(true)
        #expect(node.placement.reachesRemote)
        node.expect(.takeOver(from: "a"), after: 4, ["a": .failing(30)])

        // The takeover has not helped. Until some node connects, the bridge must fail for twice as long before the next
        // takeover.
        node.expect(nil, after: 20, ["a": .failing(59)])
        node.poll(["a": .active])
        node.expect(.probe, after: 0, ["a": .failing(30)])
    }

    @Test(
        "a standby's successful probe of the remote broker is discarded once the active node has recovered",
        arguments: [false, true]
    )
    func recovery(isLate: Bool) {
        var node = PlacementDriver()
        node.expect(.probe, after: 0, ["a": .failing(30)])
        if !isLate { node.probed(true) }
        node.poll(["a": .active])
        if isLate { node.probed(true) }
        #expect(!node.placement.reachesRemote)
        node.expect(nil, after: 7, ["a": .failing(30)])
    }

    @Test("a failing bridge makes one extra connection attempt when a standby node can reach the remote broker")
    func retry() {
        var node = PlacementDriver(own: .failing(40))
        let standby = PlacementReport.standby.with { $0.reachesRemote = true }
        node.expect(.retry, after: 0, ["a": standby])
        node.expect(nil, after: 10, ["a": standby])
    }

    @Test("if two nodes keep running the same bridge, the node whose name sorts later gives it up")
    func duplicates() {
        var node = PlacementDriver(own: .active)
        node.expect(nil, after: 100, ["z": .active])
        node.expect(nil, after: 100, ["a": PlacementReport.standby.with { $0.isRunning = true }])
        node.expect(.yield(to: "a"), after: 15, ["a": .active])
    }

    @Test("a node's startup waits until a bridge has subscribed on some node, unless no node may run that bridge")
    func settled() {
        let starting = PlacementReport.standby.with { $0.isRunning = true }
        let rows: [(PlacementReport, PlacementReport, Bool)] = [
            (.active, .standby, true), (.standby, .active, true), (PlacementReport(), PlacementReport(), true),
            (starting, .standby, false), (.standby, starting, false), (PlacementReport(), .standby, false),
        ]
        for (own, peer, expected) in rows {
            var node = PlacementDriver()
            node.poll(["a": peer])
            #expect(BridgePlacement.isSettled(own: own, peers: node.peers.peers(of: "hq")) == expected)
        }
    }
}
