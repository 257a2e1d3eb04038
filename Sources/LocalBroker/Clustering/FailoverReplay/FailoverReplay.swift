import Protocol
import Synchronization

/// The state of `--failover-replay` that a node's shards share. `docs/internals/failover-replay.md` has the design.
package final class FailoverReplay: Sendable {
    /// The response to a client that has a ticket.
    package struct Grant: Sendable {
        /// The response to a client that has returned too late.
        package static var expired: Grant { Grant(cursor: nil, isComplete: false) }

        var cursor: ReplayCursor?
        /// False if some of the messages that the client has missed are not available.
        package var isComplete: Bool
    }

    package struct Request: Sendable {
        package var subscriber: ReplaySubscriber
        package var query: ReplayQuery
        /// Must be called once, in the order of the requests. The buffers must be read after the request was made.
        package var reply: @Sendable (Grant?) -> Void
    }

    package enum Event: Sendable {
        /// A connection has subscribed, or has been interrupted.
        case changed(ReplaySubscriber)
        case closed(ReplaySubscriber.Key)
        case request(Request)
    }

    /// For how long after connecting a client's new subscriptions get a replay.
    package static let subscribeMilliseconds: Int64 = 30_000

    let filters: FilterList
    package let process: ReplaySubscriber.Process
    package let milliseconds: Int64
    package let bytesMax: Int
    package let budget: ReplayBudget = ReplayBudget(limit: .max)
    /// Runs on the client's event loop, and must return at once.
    let onEvent: @Sendable (Event) -> Void
    private let startedAt: UInt64
    private let buffer: Mutex<ReplayBuffer> = Mutex(ReplayBuffer())
    private let tickets: Mutex<ReplayTickets> = Mutex(ReplayTickets())

    package init(
        filters: [String],
        seconds: Int,
        bytesMax: Int,
        process: ReplaySubscriber.Process,
        now: UInt64,
        onEvent: @escaping @Sendable (Event) -> Void
    ) {
        self.filters = FilterList(filters.map { Array($0.utf8) })
        (self.milliseconds, self.bytesMax) = (Int64(seconds) * 1_000, bytesMax)
        (self.process, self.startedAt, self.onEvent) = (process, now, onEvent)
    }

    package static func isValid(filter: String) -> Bool {
        TopicRules.isPlainFilter(Array(filter.utf8)) && !SystemTopics.isPrefix(of: Array(filter.utf8))
    }

    package func withTickets<Result: Sendable>(_ body: (inout ReplayTickets) -> Result) -> Result {
        self.tickets.withLock { body(&$0) }
    }

    /// Starts recording. Call it before clients are accepted.
    package func attach(to broker: Broker) async {
        for index in broker.shards.indices {
            _ = await broker.query(index) { shard in
                // The recorders' stream numbers follow those of the shards.
                let stream = shard.shared.firstStream + UInt64(shard.shared.shardCount + index)
                shard.delivery.recorder = ReplayRecorder(self, stream: stream)
            }
        }
    }

    /// Returns the buffer, including every matching message that the broker has accepted before the call.
    package func messages(of broker: Broker) async -> ReplayBuffer {
        for index in broker.shards.indices { _ = await broker.query(index) { $0.delivery.recorder?.flush() } }
        return self.buffer.withLock { $0 }
    }

    /// Gives the replays their part of the `MemoryBudget`. Without a memory high-water mark, they get enough for the
    /// buffers of several nodes.
    func fitBudget(to bytes: Int?) {
        self.budget.limit = bytes ?? max(128 << 20, 8 * self.bytesMax)
    }

    func append(page: [UInt8], at time: UInt64) {
        self.buffer.withLock { buffer in
            buffer.append(page: page, lastTime: time)
            buffer.trim(
                bytesMax: self.bytesMax,
                before: time.shifted(by: -self.milliseconds - 2 * Self.subscribeMilliseconds)
            )
        }
    }

    /// Whether a ticket may exist for the client. This is always so just after startup, when only the peers know which
    /// connections were interrupted.
    func mayHaveTicket(for client: ReplaySubscriber, now: UInt64) -> Bool {
        now < self.startedAt.shifted(by: self.milliseconds) || self.withTickets { $0.hasCandidates(for: client) }
    }

    /// Whether some topics of a subscription are replayed. The filters are compared in place.
    func overlaps(_ filter: [UInt8]) -> Bool {
        !RouteTrie.isShared(filter)
            && filter.withUnsafeBytes { self.filters.overlaps($0) }
    }

    /// Whether all topics of a subscription are replayed.
    func covers(_ filter: [UInt8]) -> Bool {
        !RouteTrie.isShared(filter)
            && filter.withUnsafeBytes { self.filters.covers($0) }
    }
}
