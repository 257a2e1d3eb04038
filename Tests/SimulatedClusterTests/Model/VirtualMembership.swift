import NIOCore

@testable import Cluster
@testable import DunlinClusterCore
@testable import LocalBroker

/// Tells nodes of each other as gossip would: late, and not always correctly.
final class VirtualMembership {
    /// Records that a node was told that another one is gone, or is back.
    struct LeaveNotice {
        var observer: Int
        var target: Int
        var time: UInt64
    }

    private unowned let simulation: ClusterSimulation
    /// For each node, the boot epochs of the nodes that it believes to be alive. All keys are node indexes.
    private var views: [Int: [Int: UInt64]] = [:]
    /// The nodes that are falsely declared dead, and until when.
    private var slandered: [Int: UInt64] = [:]
    private(set) var farewells: [LeaveNotice] = []
    /// Records each time that a node found another one, for the first time or again.
    private var reunions: [LeaveNotice] = []
    /// For each boot epoch, the nodes that learn that the process with that epoch has left gracefully.
    private var leaveWitnesses: [UInt64: Set<Int>] = [:]

    /// If true, a network partition only delays traffic, and no node is declared dead because of it.
    var ignoresPartitions = false
    /// The indexes of nodes whose news of each other is delayed.
    var delayedNews: Set<Int> = []

    init(simulation: ClusterSimulation) {
        self.simulation = simulation
    }

    private var nodes: [VirtualNode] { self.simulation.nodes }
    private var time: VirtualTime { self.simulation.time }

    func believes(_ observer: Int, in target: Int) -> Bool { self.views[observer]?[target] != nil }

    /// Whether one of two nodes does not consider the other alive now, or did not at some time after `since`.
    func wereSeparated(_ one: Int, _ two: Int, since: UInt64) -> Bool {
        guard self.believes(one, in: two), self.believes(two, in: one) else { return true }
        let pairs = [[one, two], [two, one]]
        return self.reunions.contains { $0.time >= since && pairs.contains([$0.observer, $0.target]) }
    }

    /// A new process knows no other member.
    func onStarted(_ node: VirtualNode) {
        self.views[node.index] = [:]
        self.updateAllViews()
    }

    /// Lets every node find out about a change, after a random delay.
    func updateAllViews(fast: Bool = false) {
        for observer in self.nodes {
            for target in self.nodes where target !== observer { self.updateView(observer, target, fast: fast) }
        }
    }

    func stopFalseDeaths() {
        self.slandered = [:]
        self.updateAllViews()
    }

    /// Whether every member knows the current process of every other member.
    var isComplete: Bool {
        self.simulation.members.allSatisfy { observer in
            self.nodes.allSatisfy { target in
                if target.isRetired { return !self.believes(observer.index, in: target.index) }
                return target === observer
                    || (target.epoch == self.views[observer.index]?[target.index] && self.isAwake(target))
            }
        }
    }

    /// The names of the other nodes that a node believes to be alive.
    func peers(of observer: VirtualNode) -> Set<String> {
        Set(self.nodes.filter { self.believes(observer.index, in: $0.index) }.map(\.name))
    }

    /// Gossips a node's changed tags to the nodes that can reach it.
    func announceTags(of target: VirtualNode) {
        let epoch = target.epoch
        for observer in self.witnesses(of: target) {
            guard let process = observer.process else { continue }
            self.time.plan(at: self.time.now + self.simulation.random(5...60), on: process.loop) {
                guard target.process?.epoch == epoch else { return }
                process.links.replication?.note(tags: target.tags, of: target.name)
                process.links.replication?.updateMembers()
            }
        }
    }

    /// Gossips a graceful leave. Nodes behind a partition see only a failure.
    func announceLeave(of target: VirtualNode) {
        let witnesses = self.witnesses(of: target)
        self.leaveWitnesses[target.epoch] = Set(witnesses.map(\.index))
        for observer in witnesses { self.updateView(observer, target, fast: true) }
    }

    private func witnesses(of target: VirtualNode) -> [VirtualNode] {
        self.simulation.living.filter { $0 !== target && self.isSeen(target, by: $0) }
    }

    /// All other nodes declare a running node dead for a while.
    func declareDeadFalsely(_ target: VirtualNode, milliseconds: Double) {
        self.simulation.noteUnreachable([target], nanoseconds: UInt64(milliseconds * 1e6))
        self.slandered[target.index] = self.time.now + UInt64(milliseconds * 1e6)
        self.updateAllViews(fast: true)
        self.time.plan(inMilliseconds: milliseconds) { self.updateAllViews() }
    }

    /// One node declares another one dead, and soon finds it again.
    func suspectFalsely(_ target: VirtualNode, by observer: VirtualNode) {
        self.simulation.noteUnreachable([target], nanoseconds: 0)
        guard let process = observer.process else { return }
        self.time.plan(at: self.time.now, on: process.loop) { [unowned self] in
            self.declareAbsent(observer, target)
            self.updateView(observer, target, fast: false)
        }
    }

    /// Tells all nodes that a link has proven a process dead.
    func confirmDead(_ name: String, epoch: UInt64, by observer: VirtualNode) {
        guard let target = self.nodes.first(where: { $0.name == name }) else { return }
        if target.process?.epoch == epoch, !target.isClosingLinks {
            self.simulation.reportViolation("\(observer.name) holds \(name) for proven dead, and it lives")
        }
        self.updateAllViews(fast: true)
    }

    private func updateView(_ observer: VirtualNode, _ target: VirtualNode, fast: Bool) {
        guard let process = observer.process else { return }
        let delay: ClosedRange<Double> = fast ? 5...60 : self.isSeen(target, by: observer) ? 5...300 : 1_000...4_000
        let time = self.time.now + self.simulation.random(delay)
        self.time.plan(at: time, on: process.loop) { [unowned self] in self.find(observer, target) }
    }

    /// Must be called on the observer's loop.
    private func find(_ observer: VirtualNode, _ target: VirtualNode) {
        guard let process = observer.process, !self.delayedNews.isSuperset(of: [observer.index, target.index]) else {
            return
        }
        let known = self.views[observer.index]?[target.index]
        if self.isSeen(target, by: observer), let epoch = target.process?.epoch {
            guard known != epoch, let address = try? target.linkAddress else { return }
            self.simulation.log("\(observer.name) finds \(target.name)")
            self.views[observer.index]?[target.index] = epoch
            self.reunions.append(LeaveNotice(observer: observer.index, target: target.index, time: self.time.now))
            process.links.replication?.note(tags: target.tags, of: target.name)
            if target.tags[ReplicaConfiguration.countTag] != nil { process.broker.enableReconciliation() }
            if self.simulation.profile == .machines {
                process.failover.members.addresses[target.name] = address.ipAddress
                if !process.failover.members.admit(
                    NodeID(name: target.name, epoch: epoch),
                    directory: target.directoryID
                ) {
                    self.simulation.reportViolation("\(observer.name) refuses the data directory of \(target.name)")
                }
            }
            process.hub.memberAlive(name: target.name, epoch: epoch, address: address)
            process.links.replication?.updateMembers()
            observer.noteMember(target, hasLeft: false)
        } else {
            self.declareAbsent(observer, target)
        }
    }

    /// Must be called on the observer's loop.
    private func declareAbsent(_ observer: VirtualNode, _ target: VirtualNode) {
        guard let known = self.views[observer.index]?.removeValue(forKey: target.index) else { return }
        self.simulation.log("\(observer.name) takes \(target.name) for gone")
        self.farewells.append(LeaveNotice(observer: observer.index, target: target.index, time: self.time.now))
        let hasLeft = self.leaveWitnesses[known]?.contains(observer.index) == true
        observer.process?.hub.memberDeparted(name: target.name, epoch: known, hasLeft: hasLeft)
        observer.process?.links.replication?.updateMembers()
        observer.noteMember(target, hasLeft: hasLeft)
        self.simulation.sampleSeparations()
    }

    /// Whether gossip can get from one node to another, also through other nodes.
    private func isSeen(_ target: VirtualNode, by observer: VirtualNode) -> Bool {
        guard self.isAwake(target), self.slandered[target.index, default: 0] <= self.time.now else { return false }
        if self.ignoresPartitions { return true }
        var reached: Set<Int> = [observer.index]
        var edge = [observer]
        while let node = edge.popLast() {
            if node === target { return true }
            for next in self.nodes where !reached.contains(next.index) && self.isAwake(next) {
                guard !self.simulation.network.isPartitioned(node.site, next.site),
                    !self.simulation.network.isPartitioned(next.site, node.site)
                else { continue }
                reached.insert(next.index)
                edge.append(next)
            }
        }
        return false
    }

    private func isAwake(_ node: VirtualNode) -> Bool {
        node.process.map { !node.hasLeft && $0.loop.pausedUntil <= self.time.now } ?? false
    }
}
