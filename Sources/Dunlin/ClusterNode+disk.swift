import Cluster
import Gossip
import LocalBroker
import Logging
import NIOCore
import NIOPosix
import Support

/// Handles a failure of the node's data directory.
extension ClusterNode {
    private static let diskRetryInterval: Duration = .seconds(2)
    /// How long a node waits for its orderly stop, which a disk that does not respond can block forever.
    private static let abandonTime: Duration = .seconds(10)

    /// Keeps a node with a read-only disk out of the cluster while another member serves the clients. If it joined,
    /// sessions would migrate to a node that cannot store them.
    static func awaitWritableDisk(_ configuration: ClusterNodeConfiguration, _ broker: Broker) async throws {
        guard configuration.hasLinks, let directory: String = configuration.dataPath,
            case .failing(let reason, _)? = broker.storageStatus?.health
        else { return }
        var hasLogged: Bool = false
        while try await !NIOThreadPool.singleton.runIfActive({ DiskProbe.succeeds(in: directory) }),
            await Self.isAnyReachable(broker.storedMembers, on: broker.linkLoop)
        {
            if !exchange(&hasLogged, with: true) {
                configuration.logger.error(
                    "storage is failing; staying out of the cluster until it is writable; replace the disk or memory card",
                    metadata: ["reason": "\(reason)"]
                )
            }
            // The system sends no notification when a disk recovers, so it is polled.
            try await Task.sleep(for: Self.diskRetryInterval)
        }
    }

    /// Whether any member's gossip port accepts a connection. A node that is itself waiting for its disk has not opened
    /// that port, so two such nodes cannot block each other.
    private static func isAnyReachable(_ members: [KnownMember], on loop: any EventLoop) async -> Bool {
        for member in members {
            let connection: EventLoopFuture<any Channel> = ClientBootstrap(group: loop).connectTimeout(.seconds(2))
                .connect(host: member.host, port: member.port)
            guard let channel: any Channel = try? await connection.get() else { continue }
            channel.close(promise: nil)
            return true
        }
        return false
    }

    /// Applies `DiskFaultPolicy` until the node has to stop or the task is cancelled.
    func watchDisk() async {
        guard self.configuration.dataPath != nil else { return }
        let faults = AsyncStream.makeStream(of: Void.self, bufferingPolicy: .bufferingNewest(1))
        // A blocked storage thread cannot report anything, so its health is polled.
        let timer = AlignedTimer(on: self.broker.linkLoop, every: .seconds(1)) {
            if self.storageHealth != .working { faults.continuation.yield() }
        }
        defer { timer.cancel() }
        for await _ in faults.stream {
            guard await self.followDiskFault() else { return }
        }
    }

    private var storageHealth: StorageHealth { self.broker.storageStatus?.health ?? .working }

    /// - Returns: whether storage works again; false if the node has to stop or the task is cancelled.
    private func followDiskFault() async -> Bool {
        var policy = DiskFaultPolicy()
        repeat {
            let health = self.storageHealth
            let hasReplica: Bool = health == .working ? false : await self.cluster?.hasInSyncReplica() ?? false
            switch policy.onCheck(health, hasInSyncReplica: hasReplica) {
            case .none: break
            case .refuseReplicas(let reason):
                self.logger.error(
                    "storage is failing; this node will stop if another one has its replica; check the disk",
                    metadata: ["reason": "\(reason)"]
                )
                await self.cluster?.setRefusesReplicas(true)
                await self.healthService.requestSurvey()
            case .acceptReplicas:
                self.logger.notice("storage is working again")
                await self.cluster?.setRefusesReplicas(false)
                await self.healthService.requestSurvey()
            case .stepAside(let reason):
                self.fatalErrorLatch.fail(.storageFailing(reason))
                return false
            case .repair(let reason):
                self.fatalErrorLatch.fail(.storageCorrupt(reason))
                return false
            }
            if health == .working { return true }
            // The policy counts checks at this interval, and no event reports a recovery. Only cancellation throws.
        } while (try? await Task.sleep(for: DiskFaultPolicy.interval)) != nil
        return false
    }

    /// Makes the next start set the data aside. Returns the error with which the node stops.
    static func retireData(in directory: String) -> ClusterNodeError {
        do {
            try RetiredData.request(in: directory)
            return ClusterNodeError(
                .dataRetired,
                "this node was replaced or forgotten; a restart sets its old data aside"
            )
        } catch {
            return ClusterNodeError(
                .storageFailing,
                "this node was replaced or forgotten, but cannot set its old data aside: \(error); empty \(directory)"
            )
        }
    }

    /// Stops the node, but gives up after `abandonTime` if its disk blocks the stop.
    func abandon() async {
        let stopped = AsyncStream.makeStream(of: Never.self)
        // These tasks are unstructured, because child tasks would have to be awaited even if the disk blocks them.
        Task {
            await self.stop()
            stopped.continuation.finish()
        }
        let timer = Task {
            // A disk that does not respond would block the stop forever.
            try await Task.sleep(for: Self.abandonTime)
            await self.gossip?.shutdown()
            stopped.continuation.finish()
        }
        for await _ in stopped.stream {}
        timer.cancel()
    }
}
