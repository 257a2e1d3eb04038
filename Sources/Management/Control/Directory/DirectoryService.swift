package import Cluster
package import Gossip
package import LocalBroker
package import Logging
import Support

/// Changes, lists and replicates a node's users, roles and bans.
package final class DirectoryService: Sendable {
    struct Timing: Sendable {
        /// The time between periodic pulls, and between retries of a failed write.
        var interval: Duration = .seconds(5)
        /// How long a change waits for unresponsive members that have not been declared dead.
        var confirmation: Duration = .seconds(8)
        /// The timeout for each of the two steps before this node confirms a peer's change: pulling the change, and
        /// then storing and enforcing it. Both timeouts together are shorter than the request's timeout.
        var receiptStep: Duration = .seconds(1)
        var firstExchange: Duration = .seconds(30)
        /// Replaces `firstExchange` on a node without users or stored records, whose cluster probably has no directory.
        var firstExchangeIfUnused: Duration = .seconds(1)
        var surveyRetry: Duration = .milliseconds(300)
    }

    /// The gossip tag of a node whose directory has had users since it started.
    package static let usersTag: String = "has-users"

    private let node: String
    private let support: DirectorySupport
    private let store: DirectoryStore
    /// `peers`, `puller` and `notifier` are nil without authenticated links.
    private let peers: (any DirectoryPeers)?
    private let puller: DirectoryPuller?
    private let notifier: DirectoryNotifier?
    private let timing: Timing
    private let now: @Sendable () -> Int64
    private let logger: Logger
    private let timer: Task<Void, any Error>

    /// Starts replicating. `stop` must be called before the cluster and the broker stop.
    package convenience init(
        broker: Broker,
        cluster: ClusterService?,
        gossip: GossipNode?,
        support: DirectorySupport,
        logger: Logger
    ) {
        var write: (@Sendable ([DirectoryRecord]) async throws -> Void)?
        if support.hasStorage { write = { try await broker.storeDirectoryRecords($0) } }
        var peers: LinkedDirectoryPeers?
        if support.isSecured, let cluster, let gossip { peers = LinkedDirectoryPeers(cluster: cluster, gossip: gossip) }
        self.init(
            node: broker.identity.name,
            support: support,
            store: DirectoryStore(
                broker.directory,
                logger: logger,
                enforce: { (keys: Set<DirectoryKey>) in
                    await broker.directoryDidChange(keys)
                    // Adding the tag fails if the node's gossip tags are at their size limit. Peers then learn of the
                    // users from the replicated records.
                    if broker.directory.read({ $0.userCount > 0 }) { try? await gossip?.addTag(Self.usersTag, "1") }
                },
                write: write
            ),
            peers: peers,
            now: { broker.directoryClock },
            logger: logger
        )
        guard let puller: DirectoryPuller = self.puller else { return }
        cluster?.observeNewLinks { (name: String) in Task { await puller.request(name) } }
    }

    /// - Parameter now: returns the Unix time in milliseconds.
    init(
        node: String,
        support: DirectorySupport,
        store: DirectoryStore,
        peers: (any DirectoryPeers)?,
        timing: Timing = Timing(),
        now: @escaping @Sendable () -> Int64,
        logger: Logger
    ) {
        let puller: DirectoryPuller? = peers.map { DirectoryPuller(store: store, transport: $0, logger: logger) }
        self.node = node
        self.support = support
        self.store = store
        self.peers = peers
        self.puller = puller
        self.notifier = peers.map { DirectoryNotifier(node: node, transport: $0) }
        self.timing = timing
        self.now = now
        self.logger = logger
        self.timer = Task {
            while puller != nil || support.refusal(isBan: true) == nil {
                // No event reports a lost notification or a repaired disk, so pulls and failed writes are retried
                // periodically.
                try await Task.sleep(for: timing.interval)
                await store.startWriting()
                await puller?.requestAll()
            }
        }
    }

    /// Pulls once from each reachable member and enforces the result. Returns early if the task is cancelled.
    package func awaitFirstExchange() async {
        guard let puller: DirectoryPuller = self.puller else { return }
        let isUsed: Bool = self.support.enforcesUsers || !self.store.snapshot.isEmpty
        let limit: Duration = isUsed ? self.timing.firstExchange : self.timing.firstExchangeIfUnused
        let isComplete: Bool = await puller.pullFromAll(within: limit)
        // A deleted user's sessions must end before a new user of that name can resume them.
        await self.store.awaitEnforcement(within: limit)
        guard isUsed, !isComplete, !Task.isCancelled else { return }
        self.logger.warning(
            "user directory is not in sync yet; accepting clients with the stored users, roles and bans"
        )
    }

    package func stop() async {
        self.timer.cancel()
        // The task's only possible error is its cancellation, so the result is ignored.
        _ = await self.timer.result
        await self.puller?.stop()
        await self.store.stop()
        await self.notifier?.stop()
    }

    // MARK: Operators

    package func respond(_ request: DirectoryListRequest) -> DirectoryListRequest.Response {
        request.respond(from: self.store.snapshot, of: self.node, self.support, now: self.now())
    }

    package func respond(_ request: DirectoryChangeRequest) async -> DirectoryChangeRequest.Response {
        let change: DirectoryChange = request.change
        let changed: Set<DirectoryKey>
        do throws(DirectoryRefusal) {
            if let refusal: DirectoryRefusal = self.support.refusal(isBan: change.isBan) { throw refusal }
            changed = Set(try await self.store.apply(change, now: self.now(), isDryRun: request.isDryRun))
        } catch {
            return DirectoryChangeRequest.Response(node: self.node, refusal: error)
        }
        var response: DirectoryChangeRequest.Response = DirectoryChangeRequest.Response(
            node: self.node,
            changed: changed.count,
            skipped: change.keys.filter { !changed.contains($0) }
        )
        guard !request.isDryRun else { return response }
        var metadata: Logger.Metadata = ["change": "\(change.description)", "author": "\(request.author.logged)"]
        self.logger.notice("user directory changed", metadata: metadata)
        // Peers must be notified even if the caller's task is cancelled.
        response.pending = await Task { await self.pendingMembers(isBan: change.isBan) }.value
        if !response.pending.isEmpty {
            metadata["pending"] = "\(response.pending.map(\.logged).joined(separator: ","))"
            self.logger.notice("user directory change is not confirmed by all members", metadata: metadata)
        }
        return response
    }

    private func pendingMembers(isBan: Bool) async -> [String] {
        let limit: Duration = self.timing.confirmation
        async let local: DirectorySyncRequest.Receipt.State = self.store.settle(within: limit)
        let pending: [String] = await self.notifier?.pending(at: self.store.position, isBan: isBan, within: limit) ?? []
        return await local == .stored ? pending : Set(pending + [self.node]).sorted()
    }

    /// The findings for `node check`.
    package func differences() async -> [CheckRequest.Difference] {
        var survey: DirectorySurvey = await self.survey()
        // A change may be in flight.
        for _ in 0..<2 where !survey.hasEqualDigests {
            // Gives replication time to finish. Cancellation only shortens the pause.
            try? await Task.sleep(for: self.timing.surveyRetry)
            survey = await self.survey()
        }
        survey.conflicts = self.store.snapshot.conflicts(now: self.now())
        return survey.differences
    }

    private func survey() async -> DirectorySurvey {
        var survey: DirectorySurvey = DirectorySurvey(node: self.node, summaries: [self.node: await self.summary()])
        guard let peers: any DirectoryPeers = self.peers else { return survey }
        let names: Set<String> = await peers.members().reachable
        await withTaskGroup(of: (String, DirectoryResponse).self) { group in
            for name in names { group.addTask { (name, await peers.send(.summary, of: name)) } }
            for await (name, response) in group {
                if case .response(.summary(let summary)) = response { survey.summaries[name] = summary }
            }
        }
        return survey
    }

    // MARK: Peers

    package static func announcesUsers(_ event: MembershipEvent) -> Bool {
        switch event {
        case .joined(let member), .updated(let member), .replaced(_, let member): member.tags[Self.usersTag] != nil
        default: false
        }
    }

    /// Responds to an authenticated peer.
    package func respond(_ request: DirectorySyncRequest) async throws -> DirectorySyncRequest.Response {
        switch request {
        case .changes(let position, let digest): await self.store.changes(after: position, digest: digest)
        case .page(let buckets, let cursor): .page(page: try self.store.snapshot.page(buckets: buckets, after: cursor))
        case .confirm(let name, let position): .receipt(receipt: await self.receipt(for: position, of: name))
        case .summary: .summary(summary: await self.summary())
        }
    }

    private func receipt(
        for position: DirectorySyncRequest.Position,
        of name: String
    ) async -> DirectorySyncRequest.Receipt {
        let members: DirectoryMembers = await self.peers?.members() ?? DirectoryMembers()
        var state: DirectorySyncRequest.Receipt.State = .inProgress
        if await self.puller?.pull(from: name, upTo: position, within: self.timing.receiptStep) == true {
            state = await self.store.settle(within: self.timing.receiptStep)
        }
        return DirectorySyncRequest.Receipt(state: state, enforcesUsers: self.support.enforcesUsers, members: members)
    }

    private func summary() async -> DirectorySyncRequest.Summary {
        let directory: Directory = self.store.snapshot
        return DirectorySyncRequest.Summary(
            digest: directory.digest,
            isEmpty: directory.isEmpty,
            isStorageFailing: await self.store.isFailing,
            support: self.support
        )
    }
}
