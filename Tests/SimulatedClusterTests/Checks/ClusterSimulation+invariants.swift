import NIOCore

@testable import Cluster
@testable import DunlinClusterCore
@testable import LocalBroker

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

extension ClusterSimulation {
    /// Checks the sessions and cores of a node or promoted replica after every event on the loop that owns them.
    func checkInvariants(of links: ClusterService.Links, _ broker: Broker) {
        let checker = InvariantChecker()
        let tracker = MessageTracker()
        // The long runs of a pair are only sampled.
        let interval = self.pair == nil ? 1 : 16
        for (index, bound) in broker.shards.enumerated() {
            let sessions = SessionChecker()
            var events = 0
            (bound.eventLoop as? VirtualLoop)?.afterEvent = { [unowned self, weak links, weak broker] in
                guard let links, let shard = broker?.shards[index].value else { return }
                if index == Shard.linkShard { tracker?.update(links, in: self) }
                events += 1
                guard events.isMultiple(of: interval) else { return }
                let cores = index == Shard.linkShard ? checker.violation(in: links) : nil
                guard let violation = cores ?? sessions.violation(in: shard) else { return }
                self.reportViolation("\(links.hub.configuration.name) violates an invariant: \(violation)")
            }
        }
    }
}

private final class SessionChecker {
    /// For each slot, a summary of the queue that was last scanned. Scanning takes too long to repeat it unchanged.
    private var scanned: [Int] = []

    func violation(in shard: Shard) -> String? {
        let slots = shard.sessions.slots
        while self.scanned.count < slots.count { self.scanned.append(0) }
        var slot = 0
        while slot < slots.count {
            defer { slot += 1 }
            guard let session = slots[slot] else { continue }
            let summary = session.state.queue.summary()
            let hasChanged = exchange(&self.scanned[slot], with: summary) != summary
            if let violation = session.violatedInvariant ?? (hasChanged ? session.state.queue.violatedInvariant : nil) {
                return "\(violation) (\(session.clientID.text), \(session.lifecycle))"
            }
        }
        return nil
    }
}

extension SessionQueue {
    /// Without `mutating`, each call would copy the queue.
    fileprivate mutating func summary() -> Int {
        var sum = self.entries.count &* 31 &+ self.inFlight
        sum = (sum &* 31 &+ self.resendIndex) &* 31 &+ self.unfinishedInFlight
        sum = (sum &* 31 &+ self.dropped) &* 31 &+ self.tail.count
        sum = (sum &* 31 &+ self.heldBytes) &* 31 &+ self.unsentRetransmissions
        return sum &* 31 &+ Int(truncatingIfNeeded: self.records.end &+ self.lastMessage)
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
