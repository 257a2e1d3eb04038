import NIOCore

@testable import Cluster
@testable import DunlinClusterCore

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

extension ClusterSimulation {
    /// Checks the cores of a node or promoted replica after every event on its link loop, which owns them.
    func checkInvariants(of links: ClusterService.Links, on loop: VirtualLoop) {
        let checker = InvariantChecker()
        let tracker = MessageTracker()
        // The long runs of a pair are only sampled.
        let interval = self.pair == nil ? 1 : 16
        var events = 0
        loop.afterEvent = { [unowned self, weak links] in
            if let links { tracker?.update(links, in: self) }
            events += 1
            guard events.isMultiple(of: interval) else { return }
            guard let links, let violation = checker.violation(in: links) else { return }
            self.reportViolation("\(links.hub.configuration.name) violates an invariant: \(violation)")
        }
    }
}

private final class InvariantChecker {
    private let bytes = UnsafeMutableRawPointer.allocate(byteCount: MemoryLayout<MigrationCore>.size, alignment: 8)
    /// The core that `bytes` was copied from. This copy shares its collections with the live core. Any change to a
    /// collection therefore triggers copy-on-write, which shows as a change in the live core's bytes.
    private var checked: MigrationCore?
    private var recheckAt: UInt64 = 0

    deinit { self.bytes.deallocate() }

    func violation(in links: ClusterService.Links) -> String? {
        for peer in links.hub.peers.values {
            if let violation = peer.outgoing.sender.violatedInvariant { return violation }
        }
        if !links.hub.absentPeers.isEmpty {
            for peer in links.hub.absentPeers.values {
                if let violation = peer.sender?.violatedInvariant { return violation }
                if let violation = peer.state.violatedInvariant(
                    isCollecting: peer.outlet != nil,
                    hasBacklog: peer.sender != nil
                ) {
                    return violation
                }
            }
        }
        if let shell = links.migrations {
            if let violation = self.violation(in: shell) { return violation }
            if let violation = shell.batcher.violatedInvariant { return violation }
        }
        if let violation = links.replication?.violatedInvariant { return violation }
        // A stopping node no longer calls `decide`.
        if let promotions = links.failover.promotions, !promotions.isStopping {
            if let violation = promotions.core.violatedInvariant { return violation }
        }
        return links.failover.core.violatedInvariant ?? links.hub.subscriptionBarrier.violatedInvariant
    }

    /// This is the slowest check, so it is skipped while the core is unchanged and none of its deadlines is due.
    private func violation(in shell: MigrationShell) -> String? {
        let now = shell.loop.now
        let size = MemoryLayout<MigrationCore>.size
        let isUnchanged = withUnsafePointer(to: &shell.core) { core in
            if now.uptimeNanoseconds < self.recheckAt, memcmp(core, self.bytes, size) == 0 { return true }
            self.bytes.copyMemory(from: core, byteCount: size)
            return false
        }
        if isUnchanged { return nil }
        self.checked = shell.core
        self.recheckAt = shell.core.nextDeadline?.uptimeNanoseconds ?? .max
        return shell.core.violatedInvariant(now: now)
    }
}
