import NIOCore

@testable import Cluster
@testable import DunlinStorage
@testable import LocalBroker

/// Operator commands on a running node.
extension VirtualNode {
    /// Follows `ClusterNode.drain` and `ClusterNode.stop`. The process's loop is dead once it has finished.
    func beginGracefulStop() {
        guard let process = self.process, let address = try? self.clientAddress else { return }
        self.simulation.tell("\(self.name) begins a graceful stop")
        self.isServing = false
        self.simulation.network.stopListening(at: address)
        let service = process.service
        let loop = process.loop
        Task(executorPreference: process.executor) {
            // If the run fails meanwhile, the task resumes during teardown and must not schedule anything.
            if !loop.isDead { await self.drain(service, loop) }
            if !loop.isDead { await service.broker.closeClients() }
            guard !loop.isDead else { return }
            self.isClosingLinks = true
            await service.stop()
            guard !loop.isDead else { return }
            self.simulation.membership.announceLeave(of: self)
            self.storeMembers()
            self.hasLeft = true
            await service.broker.stop()
        }
    }

    private func drain(_ service: ClusterService, _ loop: VirtualLoop) async {
        guard !self.simulation.membership.peers(of: self).isEmpty else { return }
        self.tags[ClusterService.drainingTag] = "1"
        self.simulation.membership.announceTags(of: self)
        // A gradual drain is paced by the real clock, so it would not replay.
        await service.broker.drainClients(over: .zero, to: [:])
        if !loop.isDead { await service.finishFailovers(within: .seconds(8)) }
        guard !loop.isDead else { return }
        let peers = self.simulation.membership.peers(of: self)
        let (all, left) = await service.giveSessionsAway(to: peers, within: .seconds(15))
        self.simulation.tell("\(self.name) has offered \(all) sessions to other nodes; \(left) remain")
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
            } catch {
                self.simulation.breaks("cannot back up \(self.name): \(error)")
            }
        }
        return backup
    }
}
