import NIOCore

@testable import Cluster
@testable import DunlinClusterCore
@testable import LocalBroker

/// The device that holds a host's database and replicas. It also runs the node's `DiskFaultPolicy`.
/// It is `@unchecked Sendable` because the whole simulation runs on one thread.
final class VirtualDrive: @unchecked Sendable {
    enum Fault: CaseIterable {
        case writeErrors
        /// Writes that add a message fail.
        case full
        case slow
        case hung
    }

    private unowned let node: VirtualNode
    private var simulation: ClusterSimulation { self.node.simulation }
    private(set) var fault: Fault?
    /// When the node's own database first ran into the fault.
    private var noticedAt: UInt64?
    private(set) var isSteppingAside = false
    /// The indexes of this drive's faults in `FaultWindows`.
    private(set) var windows: [Int] = []

    init(of node: VirtualNode) {
        self.node = node
    }

    func inject(_ fault: Fault) {
        self.simulation.log("the disk of \(self.node.name) has a fault: \(fault)")
        self.fault = fault
        self.windows.append(self.simulation.noteFault(.disk, of: [self.node]) { [unowned self] in self.fault == nil })
        if let process = self.node.process { self.watch(process, DiskFaultPolicy()) }
    }

    func repair() {
        if self.fault != nil { self.simulation.log("the disk of \(self.node.name) works again") }
        (self.fault, self.noticedAt) = (nil, nil)
    }

    func hadFault(from start: UInt64, to end: UInt64) -> Bool {
        self.simulation.ledger.windows.overlapping(from: start, to: end).contains { self.windows.contains($0.fault) }
    }

    // MARK: Requests

    func respond(on loop: VirtualLoop) async throws {
        if self.fault == .slow { try await self.wait(self.simulation.random(100...1_500), on: loop) }
        while self.fault == .hung { try await self.wait(FaultHistory.samplingInterval, on: loop) }
    }

    func write(_ changes: [StorageChange], on loop: VirtualLoop) async throws {
        if self.fault != nil { self.noticedAt = self.noticedAt ?? self.simulation.time.now }
        try await self.respond(on: loop)
        try self.check(changes)
    }

    func writeReplica(_ changes: [StorageChange]) async throws {
        guard let loop = self.node.process?.loop else { return }
        try await self.respond(on: loop)
        try self.check(changes)
    }

    private func check(_ changes: [StorageChange]) throws {
        if self.fault == .writeErrors { throw StorageError.failed(reason: "input/output error") }
        for case .put(.message) in changes where self.fault == .full {
            throw StorageError.full(reason: "no space left")
        }
    }

    private func wait(_ nanoseconds: UInt64, on loop: VirtualLoop) async throws {
        guard !loop.isDead else { throw CancellationError() }
        try await loop.scheduleTask(in: .nanoseconds(Int64(nanoseconds))) {}.futureResult.get()
    }

    // MARK: The node's reaction

    private var health: StorageHealth {
        guard let since = self.noticedAt else { return .working }
        let duration = Duration.nanoseconds(self.simulation.time.now - since)
        let isFailing = self.fault == .writeErrors || self.fault == .hung && duration >= .seconds(10)
        return isFailing ? .failing(reason: "simulated", duration: duration) : .working
    }

    private func watch(_ process: VirtualNode.Process, _ policy: DiskFaultPolicy) {
        let time = self.simulation.time
        time.plan(at: time.now + UInt64(TimeAmount(DiskFaultPolicy.interval).nanoseconds), on: process.loop) {
            [unowned self] in
            var policy = policy
            switch policy.onCheck(self.health, hasInSyncReplica: process.links.replication?.inSync.isEmpty == false) {
            case .none: break
            case .refuseReplicas: process.failover.hostedReplicas?.isRefusing = true
            case .acceptReplicas: process.failover.hostedReplicas?.isRefusing = false
            case .stepAside, .repair:
                self.isSteppingAside = true
                self.node.beginGracefulStop(drains: false)
                return self.exit(process, by: time.now + 10 * FaultHistory.second)
            }
            if self.fault != nil { self.watch(process, policy) }
        }
    }

    /// Ends the process even if the disk blocks its orderly stop, as `ClusterNode.abandon` does.
    private func exit(_ process: VirtualNode.Process, by deadline: UInt64) {
        self.simulation.time.plan(inMilliseconds: 10) { [unowned self] in
            guard process.loop.isDead || self.simulation.time.now >= deadline else {
                return self.exit(process, by: deadline)
            }
            if self.node.process === process { self.simulation.end(self.node, notifiesPeers: true) }
            self.isSteppingAside = false
        }
    }
}
