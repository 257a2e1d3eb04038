import DunlinBridgeCore
import NIOCore
import TestSupport
import Testing

/// A cluster with one bridge. Responses, probes, takeovers and failure detection all take time.
private struct PlacementModel {
    struct Node {
        var placement: BridgePlacement
        var peers = PlacementPeers()
        var own = PlacementReport.standby
        var epoch: UInt64 = 1
        var isUp = true
        var side = 0
        var hasModem = true
        var failingSince: Int?
        var attachesAt: Int?
        var probeEndsAt: Int?
        var pollsAt = 0
        var responses: [PlacementPeers.Response]?
        var lastSeen: [Int: Int] = [:]
    }

    static let ticksPerSecond = 4

    var nodes: [Node]
    var random: SplitMix64
    var tick = 0
    var starts = 0

    init(seed: UInt64) {
        self.random = SplitMix64(seed: seed)
        self.nodes = (0..<2 + Int(seed % 3)).map { Node(placement: BridgePlacement(node: "n\($0)")) }
    }

    var now: NIODeadline { .uptimeNanoseconds(UInt64(self.tick * 1_000_000_000 / Self.ticksPerSecond)) }
    var running: [Int] { self.nodes.indices.filter { self.nodes[$0].own.isRunning } }

    mutating func number(below limit: Int) -> Int { Int.random(in: 0..<limit, using: &self.random) }

    mutating func run(seconds: Int) {
        for _ in 0..<seconds * Self.ticksPerSecond {
            self.tick += 1
            for index in self.nodes.indices.shuffled(using: &self.random) where self.nodes[index].isUp {
                self.advanceRunner(index)
                if self.tick >= self.nodes[index].pollsAt { self.advancePoll(index) }
            }
        }
    }

    mutating func kill(_ index: Int) {
        let old = self.nodes[index]
        self.nodes[index] = Node(
            placement: BridgePlacement(node: "n\(index)"),
            own: old.own.holdsSession ? .holder : .standby,
            epoch: old.epoch,
            isUp: false,
            side: old.side,
            hasModem: old.hasModem
        )
    }

    mutating func revive(_ index: Int) {
        guard !self.nodes[index].isUp else { return }
        self.nodes[index].isUp = true
        self.nodes[index].epoch += 1
    }

    mutating func injectFault() {
        let index = self.number(below: self.nodes.count)
        switch self.number(below: 5) {
        case 0: self.kill(index)
        case 1: self.nodes[index].side ^= 1
        case 2: self.nodes[index].hasModem.toggle()
        default: self.revive(index)
        }
    }

    private func reachable(from index: Int) -> [Int] {
        self.nodes.indices.filter {
            $0 != index && self.nodes[$0].isUp && self.nodes[$0].side == self.nodes[index].side
        }
    }

    private mutating func advanceRunner(_ index: Int) {
        var node = self.nodes[index]
        if node.attachesAt == self.tick {
            node.own = .failing(0)
            let now = self.now
            for other in self.reachable(from: index) {
                self.nodes[other].own.holdsSession = false
                guard self.nodes[other].own.isAttached else { continue }
                self.nodes[other].own = .standby
                self.nodes[other].placement.onDisplaced(now: now)
            }
        }
        if node.probeEndsAt == self.tick { node.placement.onProbe(succeeded: node.hasModem, now: self.now) }
        node.failingSince = node.own.isAttached && !node.hasModem ? node.failingSince ?? self.tick : nil
        node.own.isConnected = node.own.isAttached && node.hasModem
        node.own.networkFailureSeconds = (self.tick - (node.failingSince ?? self.tick)) / Self.ticksPerSecond
        node.own.reachesRemote = node.placement.reachesRemote
        self.nodes[index] = node
    }

    private mutating func advancePoll(_ index: Int) {
        var node = self.nodes[index]
        defer { self.nodes[index] = node }
        guard let responses = node.responses.take() else {
            for other in self.reachable(from: index) { node.lastSeen[other] = self.tick }
            node.responses = node.lastSeen.filter { self.tick - $0.value < 5 * Self.ticksPerSecond }.map {
                other,
                seen in
                PlacementPeers.Response(
                    node: "n\(other)",
                    bootEpoch: self.nodes[other].epoch,
                    reports: seen == self.tick ? ["hq": self.nodes[other].own] : nil
                )
            }
            node.pollsAt = self.tick + self.number(below: Self.ticksPerSecond)
            return
        }
        node.pollsAt = self.tick + Self.ticksPerSecond
        node.peers.onPoll(responses, now: self.now)
        switch node.placement.onPoll(own: node.own, peers: node.peers.peers(of: "hq"), now: self.now) {
        case .start, .takeOver:
            #expect(!node.own.isRunning)
            self.starts += 1
            node.own.isRunning = true
            node.attachesAt = self.tick + 1 + self.number(below: 4)
        case .yield: node.own = .holder
        case .probe: node.probeEndsAt = self.tick + 1 + self.number(below: 8)
        case .retry, nil: break
        }
    }
}

@Suite("Placement in a simulated cluster")
struct PlacementModelTests {
    @Test(
        "after random faults, the bridge settles on exactly one node that can reach the remote broker",
        arguments: UInt64(0)..<24
    )
    func converges(seed: UInt64) {
        var model = PlacementModel(seed: seed)
        for _ in 0..<20 {
            model.injectFault()
            let seconds = model.number(below: 15)
            model.run(seconds: seconds)
        }
        for index in model.nodes.indices { model.nodes[index].side = 0 }
        let healthy = model.number(below: model.nodes.count)
        model.revive(healthy)
        model.nodes[healthy].hasModem = true
        model.run(seconds: 120)
        #expect(model.running.map { model.nodes[$0].own.isConnected } == [true])

        // Nodes that return do not take the bridge back.
        let (running, starts) = (model.running, model.starts)
        for index in model.nodes.indices { model.revive(index) }
        model.run(seconds: 45)
        #expect(model.running == running)
        #expect(model.starts == starts)
    }

    @Test(
        "a bridge starts on the node that stores its session, and stays there while the remote broker is unreachable",
        arguments: UInt64(0)..<6
    )
    func staysWithItsQueue(seed: UInt64) {
        var model = PlacementModel(seed: seed)
        let holder = model.nodes.count - 1
        model.nodes[holder].own = .holder
        for hasModem in [false, true] {
            for index in model.nodes.indices { model.nodes[index].hasModem = hasModem }
            model.run(seconds: 60)
        }
        #expect(model.running == [holder])
        #expect(model.starts == 1)
    }

    @Test(
        "a bridge runs on one node after a network partition heals, and fails over when that node dies",
        arguments: UInt64(0)..<6
    )
    func failover(seed: UInt64) throws {
        var model = PlacementModel(seed: seed)
        model.run(seconds: 10)
        model.nodes[0].side = 1
        model.run(seconds: 15)
        #expect(model.running.map { model.nodes[$0].side } == [1, 0])
        model.nodes[0].side = 0
        model.run(seconds: 25)
        try #require(model.running == [0])
        model.kill(0)
        model.run(seconds: 15)
        #expect(model.running.count == 1)
    }
}
