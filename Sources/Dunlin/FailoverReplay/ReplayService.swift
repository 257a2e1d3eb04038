import Cluster
import DunlinControl
import LocalBroker
import NIOCore
import Support
import Synchronization

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Runs `--failover-replay` between nodes: it reports this node's subscribers, and responds to the peers' requests.
final class ReplayService: Sendable {
    private typealias Feed = PeerChangeFeed<FeedKey, FeedEntry>

    private enum FeedKey: Hashable {
        case subscriber(ReplaySubscriber.Key)
        case use(ReplaySubscriber.Key)
    }

    private enum FeedEntry {
        case subscriber(ReplaySubscriber)
        case use(ReplaySubscriber.Key, ReplayTickets.Use)
    }

    private struct State {
        var replay: FailoverReplay?
        /// The tickets that peers report while this node is starting. They are kept because a peer may fail before it
        /// can report them again.
        var earlyTickets: ReplayTickets = ReplayTickets()
        var feed: Feed = Feed(pageSize: ReplayService.pageSize)
        /// The peers that must get the whole list.
        var peersToRestart: Set<String> = []
        var requests: [FailoverReplay.Request] = []
        var tasks: [Task<Void, Never>] = []
    }

    /// How long changes are batched before they are sent. `retryTime` is the delay after a failed update.
    private static let batchTime: Duration = .milliseconds(10)
    private static let retryTime: Duration = .milliseconds(250)
    private static let sweepInterval: Duration = .seconds(60)
    private static let retireInterval: Duration = .milliseconds(500)
    private static let candidatesMax: Int = 64
    /// The maximum number of subscribers in an update, chosen so that it fits into a request even with the longest
    /// tickets.
    private static let pageSize: Int = 64

    private let broker: Broker
    private let cluster: ClusterService
    private let state: Mutex<State> = Mutex(State())
    private let changes: Signal = AsyncStream.makeStream(bufferingPolicy: .bufferingNewest(1))
    private let requests: Signal = AsyncStream.makeStream(bufferingPolicy: .bufferingNewest(1))

    private typealias Signal = (stream: AsyncStream<Void>, continuation: AsyncStream<Void>.Continuation)

    init(broker: Broker, cluster: ClusterService) {
        (self.broker, self.cluster) = (broker, cluster)
    }

    /// Starts the service. Call this before the node accepts clients.
    func start(_ configuration: ClusterNodeConfiguration, on node: StatusCollector) async {
        guard let process = await self.cluster.beginRecordingContacts() else { return }
        let replay = FailoverReplay(
            filters: configuration.failoverReplayFilters,
            seconds: configuration.failoverReplay.settingSeconds,
            bytesMax: configuration.failoverReplayBytes,
            process: process,
            now: self.broker.nowMilliseconds
        ) { [weak self] in self?.onEvent($0) }
        self.state.withLock { state in
            let early = exchange(&state.earlyTickets, with: ReplayTickets())
            replay.withTickets { $0 = early }
            state.replay = replay
        }
        await replay.attach(to: self.broker)
        self.cluster.observeNewLinks { [weak self] in self?.restartFeed(for: $0) }
        for peer in await self.cluster.contacts().peers { self.restartFeed(for: peer.name) }
        self.state.withLock {
            $0.tasks = [
                Task { for await _ in self.changes.stream { await self.sendUpdates(from: node, replay) } },
                Task { await self.serve(ReplayDispatcher(replay, cluster: self.cluster, node: node)) },
                Task { await ReplayConfirmer(replay, cluster: self.cluster, node: node).run() },
                Task { await self.retireLeftovers(replay) },
                Task {
                    // Tickets and mirrors must expire even if no client connects. Cancellation ends the loop.
                    while (try? await Task.sleep(for: Self.sweepInterval)) != nil { self.requests.continuation.yield() }
                },
            ]
        }
    }

    /// Sends the last clients' tickets to the peers and stops. Afterwards, the service no longer uses the node's event
    /// loops.
    func stop() async {
        let tasks = self.state.withLock { exchange(&$0.tasks, with: []) }
        self.changes.continuation.finish()
        for task in tasks.dropFirst() { task.cancel() }
        for task in tasks { await task.value }
    }

    func addRequests(to router: inout ControlRouter) {
        router.add(ReplayUpdate.self) { update in
            let now = self.broker.nowMilliseconds
            let shift = now.lead(over: update.now)
            self.changeTickets { tickets in
                tickets.note(update.uses, now: now)
                guard tickets.beginUpdate(from: update.process, sentAt: update.now, isFirst: update.isFirst, now: now)
                else { return }
                for subscriber in update.changed { tickets.addReported(subscriber, shift: shift, now: now) }
                for key in update.closed { tickets.onClosed(key, now: now) }
            }
            // Report the tickets that the update has retired.
            self.changes.continuation.yield()
            return [:]
        }
        router.add(ReplayLookup.self) { lookup in
            let (replay, contacts, now) = (
                try self.running(), await self.cluster.contacts(), self.broker.nowMilliseconds
            )
            let failures = replay.withTickets { $0.confirmed(contacts.times) }.filter {
                !contacts.responsive.contains($0.key)
            }
            let (clients, earliest) = (
                Array(lookup.clients.prefix(Self.candidatesMax)), now.shifted(by: -replay.milliseconds)
            )
            let subscribers = replay.withTickets {
                $0.candidates(for: clients, failures: failures, earliest: earliest, now: now)
            }
            return ReplayLookup.Response(now: now, subscribers: subscribers)
        }
        router.add(ReplayConfirmation.self) { _ in
            // The first pass hands the messages to their subscribers' shards, and the second to the sockets.
            for _ in 0..<2 { await self.broker.finishTicks() }
            return [:]
        }
        router.add(ReplayFetch.self) { await self.respond($0) }
    }

    private func respond(_ fetch: ReplayFetch) async -> ReplayFetch.Response {
        // A node that is still starting has accepted no messages.
        let replay = self.state.withLock(\.replay)
        let buffer = await replay?.messages(of: self.broker) ?? ReplayBuffer()
        let (contacts, now) = (await self.cluster.contacts(), self.broker.nowMilliseconds)
        replay?.withTickets { $0.note(fetch.uses, now: now) }
        let part = buffer.read(
            from: fetch.position,
            since: now.shifted(by: -Int64(fetch.ageMilliseconds)),
            bytesMax: ReplayFetch.bytesMax
        )
        return ReplayFetch.Response(
            now: now,
            position: part.position,
            bytes: Data(part.bytes),
            end: buffer.end,
            evictedThrough: buffer.evictedThrough,
            contacts: replay?.withTickets { $0.confirmed(contacts.times) } ?? contacts.times
        )
    }

    private func changeTickets(_ change: (inout ReplayTickets) -> Void) {
        self.state.withLock { state in
            if let replay = state.replay { replay.withTickets(change) } else { change(&state.earlyTickets) }
        }
    }

    private func running() throws -> FailoverReplay {
        guard let replay = self.state.withLock(\.replay) else { throw ControlFailure("the node is starting") }
        return replay
    }

    private func onEvent(_ event: FailoverReplay.Event) {
        switch event {
        case .changed(let subscriber):
            self.changeFeed {
                $0.update(.subscriber(subscriber.key), to: .subscriber(subscriber), isFinal: !subscriber.isOpen)
            }
        case .closed(let key): self.changeFeed { $0.update(.subscriber(key), to: nil) }
        case .request(let request):
            self.state.withLock { $0.requests.append(request) }
            self.requests.continuation.yield()
        }
    }

    private func serve(_ dispatcher: consuming ReplayDispatcher) async {
        for await _ in self.requests.stream {
            let requests = self.state.withLock { exchange(&$0.requests, with: []) }
            for start in stride(from: 0, to: requests.count, by: Self.candidatesMax) where !Task.isCancelled {
                await dispatcher.serve(Array(requests[start...].prefix(Self.candidatesMax)))
                // Report the tickets that were used.
                self.changes.continuation.yield()
            }
            await dispatcher.sweep()
        }
    }

    /// Runs until its task is cancelled.
    private func retireLeftovers(_ replay: FailoverReplay) async {
        while (try? await Task.sleep(for: Self.retireInterval)) != nil {
            let now = self.broker.nowMilliseconds
            if replay.withTickets({ $0.retireLeftovers(now: now) }) { self.changes.continuation.yield() }
        }
    }

    private func changeFeed(_ change: (inout Feed) -> Void) {
        self.state.withLock { change(&$0.feed) }
        self.changes.continuation.yield()
    }

    private func restartFeed(for peer: String) {
        guard !peer.isPromotedReplicaName else { return }
        self.state.withLock { _ = $0.peersToRestart.insert(peer) }
        self.changes.continuation.yield()
    }

    private func queueWholeLists(_ replay: FailoverReplay) async {
        let peers = self.state.withLock { exchange(&$0.peersToRestart, with: []) }
        guard !peers.isEmpty else { return }
        let contacts = await self.cluster.contacts()
        let earliest = self.broker.nowMilliseconds.shifted(by: -replay.milliseconds)
        self.changeFeed { feed in
            let tickets = replay.withTickets {
                $0.toReport(by: replay.process, peers: contacts.peers, contacts: contacts.times, earliest: earliest)
            }
            let uses = replay.withTickets { $0.allUses }
            var entries: [(FeedKey, FeedEntry)] = tickets.map { (.subscriber($0.key), .subscriber($0)) }
            for (key, use) in uses { entries.append((.use(key), .use(key, use))) }
            for peer in peers { feed.restart(for: peer, adding: entries) }
        }
    }

    private func sendUpdates(from node: StatusCollector, _ replay: FailoverReplay) async {
        // The pause turns a burst of subscriptions into one update. It cannot fail, as this task is never cancelled.
        try? await Task.sleep(for: Self.batchTime)
        while true {
            await self.queueWholeLists(replay)
            let uses = replay.withTickets { $0.takeUnreportedUses() }
            let (pages, now) = self.state.withLock { state in
                for (key, use) in uses { state.feed.update(.use(key), to: .use(key, use), isFinal: true) }
                return (state.feed.takePages(), self.broker.nowMilliseconds)
            }
            guard !pages.isEmpty else { return }
            await withDiscardingTaskGroup { group in
                for page in pages {
                    let update = Self.update(for: page, of: replay.process, now: now)
                    group.addTask { await self.send(update, to: page.peer, from: node) }
                }
            }
        }
    }

    private static func update(for page: Feed.Page, of process: ReplaySubscriber.Process, now: UInt64) -> ReplayUpdate {
        var update = ReplayUpdate(process: process, now: now, isFirst: page.isFirst)
        for entry in page.changed.values {
            switch entry {
            case .subscriber(let subscriber): update.changed.append(subscriber)
            case .use(let key, let use): update.uses[key] = use
            }
        }
        for case .subscriber(let key) in page.removed { update.closed.append(key) }
        return update
    }

    private func send(_ update: ReplayUpdate, to peer: String, from node: StatusCollector) async {
        // Check this before sending, so that an update that is in flight when the node begins to stop is still retried.
        // The last tickets are queued behind that update.
        let mayRepeat = self.state.withLock { !$0.tasks.isEmpty }
        do {
            _ = try await node.send(update, ofPeer: peer, within: .seconds(1))
        } catch {
            // The feed is suspended before the link is checked, so that a link that opens meanwhile restarts the feed.
            self.state.withLock { $0.feed.suspend(for: peer) }
            guard !ReplayUpdate.isUnsupported(error: "\(error)"), mayRepeat,
                await self.cluster.contacts().peers.contains(where: { $0.name == peer })
            else { return }
            // The sleep cannot fail, as this task is never cancelled.
            try? await Task.sleep(for: Self.retryTime)
            self.restartFeed(for: peer)
        }
    }
}
