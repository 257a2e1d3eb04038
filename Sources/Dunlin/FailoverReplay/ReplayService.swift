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
    private typealias Feed = PeerChangeFeed<ReplaySubscriber.Key, ReplaySubscriber>

    private struct State {
        var replay: FailoverReplay?
        /// The tickets that peers report while this node is starting. They are kept because a peer may fail before it
        /// can report them again.
        var earlyTickets: ReplayTickets = ReplayTickets()
        var feed: Feed = Feed(pageSize: ReplayService.pageSize)
        var requests: [FailoverReplay.Request] = []
        var tasks: [Task<Void, Never>] = []
    }

    /// How long changes are batched before they are sent. `retryTime` is the delay after a failed update.
    private static let batchTime: Duration = .milliseconds(10)
    private static let retryTime: Duration = .milliseconds(250)
    private static let sweepInterval: Duration = .seconds(60)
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
            seconds: configuration.failoverReplaySeconds,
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
        self.cluster.observeNewLinks { [weak self] in self?.restartFeed(for: $0, replay) }
        for peer in await self.cluster.contacts().peers { self.restartFeed(for: peer.name, replay) }
        self.state.withLock {
            $0.tasks = [
                Task { for await _ in self.changes.stream { await self.sendUpdates(from: node, replay) } },
                Task { await self.serve(ReplayDispatcher(replay, cluster: self.cluster, node: node)) },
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
            let shift = self.broker.nowMilliseconds.lead(over: update.now)
            self.changeTickets { tickets in
                if update.isFirst { tickets.removeOpen { $0 == update.process } }
                for subscriber in update.changed { tickets.add(subscriber, shift: shift) }
                for key in update.closed { tickets.remove(key) }
            }
            return [:]
        }
        router.add(ReplayLookup.self) { lookup in
            let (replay, contacts, now) = (
                try self.running(), await self.cluster.contacts(), self.broker.nowMilliseconds
            )
            let failures = contacts.times.filter { !contacts.responsive.contains($0.key) }
            let found = lookup.clients.map { client in
                replay.withTickets {
                    $0.candidates(for: client, failures: failures, earliest: now.shifted(by: -replay.milliseconds))
                }
            }
            let latest = Set(found.compactMap(\.last))
            let subscribers = (Array(latest) + Set(found.joined()).subtracting(latest)).prefix(Self.candidatesMax)
            return ReplayLookup.Response(now: now, subscribers: Array(subscribers))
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
            contacts: contacts.times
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
            self.changeFeed { $0.update(subscriber.key, to: subscriber, isFinal: !subscriber.isOpen) }
        case .closed(let key): self.changeFeed { $0.update(key, to: nil) }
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
            }
            await dispatcher.sweep()
        }
    }

    private func changeFeed(_ change: (inout Feed) -> Void) {
        self.state.withLock { change(&$0.feed) }
        self.changes.continuation.yield()
    }

    private func restartFeed(for peer: String, _ replay: FailoverReplay) {
        guard !peer.isPromotedReplicaName else { return }
        self.changeFeed { feed in
            let tickets = replay.withTickets { $0.unused(of: replay.process) }
            feed.restart(for: peer, adding: tickets.map { ($0.key, $0) })
        }
    }

    private func sendUpdates(from node: StatusCollector, _ replay: FailoverReplay) async {
        // The pause turns a burst of subscriptions into one update. It cannot fail, as this task is never cancelled.
        try? await Task.sleep(for: Self.batchTime)
        while true {
            let (pages, now) = self.state.withLock { ($0.feed.takePages(), self.broker.nowMilliseconds) }
            guard !pages.isEmpty else { return }
            await withDiscardingTaskGroup { group in
                for page in pages {
                    let update = ReplayUpdate(
                        process: replay.process,
                        now: now,
                        isFirst: page.isFirst,
                        changed: Array(page.changed.values),
                        closed: page.removed
                    )
                    group.addTask { await self.send(update, to: page.peer, from: node, replay) }
                }
            }
        }
    }

    private func send(
        _ update: ReplayUpdate,
        to peer: String,
        from node: StatusCollector,
        _ replay: FailoverReplay
    ) async {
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
            // Retry after a delay, because a peer on release 0.6.0 refuses updates while it starts and does not
            // announce when it is ready. The sleep cannot fail, as this task is never cancelled.
            try? await Task.sleep(for: Self.retryTime)
            self.restartFeed(for: peer, replay)
        }
    }
}
