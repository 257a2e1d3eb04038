@testable import Cluster

/// Opens and closes the `FaultWindows` as faults are injected.
extension ClusterSimulation {
    @discardableResult
    func noteFault(
        _ kind: FaultWindows.Kind,
        of nodes: [VirtualNode],
        continuing fault: Int? = nil,
        until isOver: @escaping () -> Bool = { true }
    ) -> Int {
        let lacksDisk = nodes.contains { $0.disk == nil }
        let index = self.ledger.windows.open(kind, at: self.time.now, lacksDisk: lacksDisk, continuing: fault)
        self.openFaults.append((index, isOver))
        return index
    }

    func noteUnreachable(_ nodes: [VirtualNode], nanoseconds: UInt64) {
        let end = self.time.now + nanoseconds
        self.noteFault(.unreachable, of: nodes) { [unowned self] in self.time.now >= end }
    }

    /// Paths that are cut at the same moment belong to one fault.
    func notePartition(from: VirtualSite, to: VirtualSite) {
        let last = self.ledger.windows.all.last
        let fault = last?.kind == .unreachable && last?.start == self.time.now ? last?.fault : nil
        self.noteFault(.unreachable, of: self.nodes.filter { [from, to].contains($0.site) }, continuing: fault) {
            [unowned self] in !self.network.cuts.contains(VirtualNetwork.Path(from: from, to: to))
        }
    }

    /// Opens the fault window for a node's exit. Without a replica, the fault lasts until the node is back.
    func noteOutage(of node: VirtualNode) {
        if node.drive.isSteppingAside {
            node.replicatedExit = node.drive.windows.last
            return
        }
        let isProtected = self.profile == .outages || self.ledger.hasSecondDeath
        // With `--without-replica`, the survivor of a pair cannot finish the adoption.
        let canAdopt = self.pair?.withoutReplica ?? .degrade == .degrade
        if self.hasReplicas, canAdopt, isProtected || !self.mayLackReplica {
            node.replicatedExit = self.noteFault(.replicatedExit, of: [node])
        } else {
            self.noteFault(.exit, of: [node]) { node.isServing || node.isRetired }
        }
    }

    func noteReturn(of node: VirtualNode) {
        guard let fault = node.replicatedExit.take() else { return }
        self.noteFault(.replicatedExit, of: [node], continuing: fault) { node.isServing }
    }

    /// Whether a process has ended or started, two nodes have been separated, or a disk has had a fault.
    func hasFault(since time: UInt64) -> Bool {
        self.faults.hasFault(since: time) || self.ledger.windows.overlapping(from: time).contains { $0.kind == .disk }
    }

    func closeEndedFaults() {
        self.openFaults = self.openFaults.filter { index, isOver in
            guard isOver() else { return true }
            self.ledger.windows.close(index, at: self.time.now)
            return false
        }
    }
}

/// Queries about what the faults since a given time may have done to sessions.
extension ClusterLedger {
    /// Whether sessions may have been lost with nodes that adopted them, and to which their clients never connected.
    func isUnsure(since: UInt64) -> Bool {
        self.hasReplicas && self.windows.overlapping(from: since).contains { $0.kind == .exit }
    }

    /// Whether every node that failed had a replica, and no replica of a running node can have been promoted.
    func isReplicated(since: UInt64) -> Bool {
        self.hasReplicas
            && self.windows.overlapping(from: since).allSatisfy {
                $0.kind == .replicatedExit || [.unreachable, .suspension].contains($0.kind) && self.areDeathsCertain
            }
    }

    /// Whether the client has been seen with two sessions since the start of a fault whose window ends after `since`.
    func isSplit(_ client: Int, since: UInt64) -> Bool {
        self.windows.overlapping(from: since).contains { $0.start <= self.clients[client].splitAt }
    }

    /// Whether all of the client's sessions continue the same series of packet identifiers.
    func hasOneSeriesOfIdentifiers(_ client: Int, since: UInt64) -> Bool {
        !self.isUnsure(since: since)
            && (!self.isSplit(client, since: since) || self.hasReplicas && self.clients[client].generation == 1)
    }

    /// Whether the client has changed nodes around a fault that left its previous node running or without a replica.
    func mayHaveMigratedInPartition(_ client: Int, since: UInt64) -> Bool {
        guard self.hasReplicas, !self.areDeathsCertain else { return false }
        return self.windows.overlapping(from: since).contains {
            $0.kind != .replicatedExit && self.holders(of: client, since: $0.start).count > 1
        }
    }

    func mayHaveTwoSessions(_ client: Int, since: UInt64) -> Bool {
        self.isSplit(client, since: since) || self.mayHaveMigratedInPartition(client, since: since)
    }
}
