import NIOCore

@testable import Cluster
@testable import DunlinStorage
@testable import LocalBroker

/// Operator commands on a running node.
extension VirtualNode {
    /// Drains and stops the node. The process's loop is dead once it has finished.
    func beginGracefulStop(drains: Bool = true) {
        guard let process = self.process, let address = try? self.clientAddress else { return }
        self.simulation.log("\(self.name) begins a graceful stop")
        self.isServing = false
        self.simulation.network.stopListening(at: address)
        let loop = process.loop
        let lifecycle = self.lifecycle(of: process.service, on: loop)
        Task(executorPreference: process.executor) {
            // A gradual drain is paced by the real clock, so it would not replay.
            if drains, !loop.isDead, !self.simulation.membership.peers(of: self).isEmpty {
                _ = await lifecycle.drain(over: .zero, to: [:])
            }
            await lifecycle.stop()
        }
    }

    func lifecycle(of service: ClusterService, on loop: VirtualLoop) -> NodeLifecycle {
        let delegate = VirtualLifecycleDelegate(node: self, loop: loop)
        return NodeLifecycle(broker: service.broker, cluster: service, delegate: delegate, logger: self.logger)
    }

    /// Copies the disk as `node backup` does, without wills, receipts or replicas. The result is filled as soon as
    /// simulated time advances, and is consistent because `VirtualDisk` never suspends.
    func makeBackup() -> VirtualDisk {
        let backup = VirtualDisk()
        guard let process = self.process, let disk = self.disk else { return backup }
        Task(executorPreference: process.executor) {
            do {
                for table in StorageTable.allCases where table != .wills && table != .receipts {
                    var key: StorageKey?
                    repeat {
                        let page = try await disk.read(table, after: key, limit: 1_000)
                        try await backup.write(page.map { StorageChange.put($0) }, isDurable: true)
                        key = page.last?.key
                    } while key != nil
                }
                let origin = Stored.Setting(name: Stored.Setting.directoryOriginName, value: self.name)
                try await backup.write([.put(.setting(origin))], isDurable: true)
            } catch {
                self.simulation.reportViolation("cannot back up \(self.name): \(error)")
            }
        }
        return backup
    }
}

/// Connects one process's startup and shutdown to the simulated membership. Simulated nodes have no bridges.
private struct VirtualLifecycleDelegate: NodeLifecycleDelegate {
    let node: VirtualNode
    let loop: VirtualLoop

    var isEnding: Bool { self.loop.isDead }
    var isTerminated: Bool { self.loop.isDead }

    func didFailToLoadSessions(_ error: any Error) {
        if !self.loop.isDead {
            self.node.simulation.reportViolation("\(self.node.name) cannot load its sessions: \(error)")
        }
    }

    func activePeers() -> Set<String> { self.node.simulation.membership.peers(of: self.node) }

    func announceDrain() {
        self.node.tags[ClusterService.drainingTag] = "1"
        self.node.simulation.membership.announceTags(of: self.node)
    }

    func releaseBridges() {}

    func awaitBridgeAdoption() {}

    func willCloseLinks() { self.node.isClosingLinks = true }

    func leaveCluster() {
        self.node.simulation.membership.announceLeave(of: self.node)
        self.node.storeMembers()
        self.node.hasLeft = true
    }
}
