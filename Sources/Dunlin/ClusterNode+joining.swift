import Cluster
import DunlinClusterCore
import DunlinControl
import Gossip
import LocalBroker
import Logging
import NIOCore
import ServiceLifecycle
import Support

/// A node joins the cluster before it serves clients.
extension ClusterNode {
    private static let firstSyncTimeout = TimeAmount.seconds(2)
    /// Enough to declare a host dead and promote its replica.
    private static let failoverTimeout: TimeAmount = .seconds(10)
    private static let namesOfLineMax = 8

    /// Waits until this node has the others' data, so that its first clients miss nothing. For a bounded time, as the
    /// others may be gone.
    func waitForOthers(_ cluster: ClusterService, _ ring: GossipNode) async {
        let known = self.broker.keptMembers
        let knowsOthers = !self.configuration.join.isEmpty || !known.isEmpty
        // Nobody can know this node yet if the system has just chosen its port.
        guard knowsOthers || self.configuration.gossipPort != 0 else {
            await self.loadSessions(cluster, .zero)
            return await cluster.awaitFailoverRoutes(within: .zero)
        }
        let patience = knowsOthers ? nil : self.configuration.gossipProfile.callsAwaited
        await self.loadSessions(cluster, patience)
        // Who has not come by now is not waited for a second time.
        let rest = self.configuration.asksForSessions(of: self.broker) ? .zero : patience
        let isInStep = await self.untilEnd(cluster) {
            await cluster.firstSync(within: Self.firstSyncTimeout, orAloneFor: rest)
        }
        if !self.isEnding { await cluster.openLeftCopies(within: Self.firstSyncTimeout) }
        if !self.isEnding {
            await self.untilEnd(cluster) { await cluster.awaitFailoverRoutes(within: Self.failoverTimeout) }
        }
        if !self.isEnding {
            await cancelWhenGracefulShutdown { await self.directoryService.awaitFirstExchange() }
        }
        guard !isInStep, !self.isEnding else { return }
        let isAlone = await !ring.members().contains { !$0.isLocal && $0.isReachable }
        guard knowsOthers || !isAlone else { return }
        let seconds = Self.firstSyncTimeout.nanoseconds / 1_000_000_000
        self.logger.notice("not in sync with the cluster after \(seconds) s; accepting clients anyway")
        guard isAlone, !known.isEmpty else { return }
        var names = known.prefix(Self.namesOfLineMax).map { "\($0.name) at \(HostPortText.of($0.host, $0.port))" }
        if known.count > names.count { names.append("\(known.count - names.count) more") }
        self.logger.notice(
            "no previously known member responds; retrying for one hour",
            metadata: ["members": "\(names.joined(separator: ", "))"]
        )
    }

    /// Loads the stored sessions if that was left for now: first the others have to say whether one of them has taken the
    /// sessions over.
    private func loadSessions(_ cluster: ClusterService, _ patience: TimeAmount?) async {
        guard self.configuration.asksForSessions(of: self.broker) else { return }
        let taken = await self.untilEnd(cluster) {
            await cluster.firstWords(within: Self.firstSyncTimeout, orAloneFor: patience)
        }
        guard !self.isEnding else { return }
        do {
            let gone = try await self.broker.loadSessions(taken: taken?.batch, isOld: taken?.isOld == true)
            if gone > 0 {
                self.logger.notice(
                    "another node has taken over sessions stored here; discarding the local copies",
                    metadata: ["sessions": "\(gone)"]
                )
            }
        } catch {
            if case .corrupt(let reason)? = self.broker.storageStatus?.health {
                self.fate.fail(.storageCorrupt(reason))
            }
            self.fate.fail(ClusterNodeError(.cannotLoadSessions, plainDescription(of: error)))
        }
        cluster.beginLinks()
    }

    /// Runs `body`, which waits for other nodes, but not for longer than this one is to go on.
    private func untilEnd<Result: Sendable>(
        _ cluster: ClusterService,
        _ body: @Sendable () async -> Result
    ) async -> Result {
        self.fate.onError { cluster.endFirstSync() }
        return await withTaskCancellationHandler {
            await withGracefulShutdownHandler(operation: body) { cluster.endFirstSync() }
        } onCancel: {
            cluster.endFirstSync()
        }
    }
}
