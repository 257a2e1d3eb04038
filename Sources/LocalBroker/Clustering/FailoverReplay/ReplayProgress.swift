import NIOCore
import Protocol

/// A connection's failover replay: its rounds, the live messages that wait for them, and the position for the next
/// replay. `ReplaySnapshot` has the overview.
///
/// Owned by the shard's event loop.
final class ReplayProgress {
    /// How long the live copy of a replayed message may be in transit.
    private static let liveCopyMilliseconds: Int64 = 30_000

    /// `roundsMax` and `filterBytesMax` bound the work and the memory for a client that subscribes repeatedly.
    private static let roundsMax: Int = 1_024
    private static let filterBytesMax: Int = 1 << 20
    /// The estimated memory for a subscription, without its filter.
    private static let subscriptionBytes: Int = 64

    let replay: FailoverReplay
    var subscriber: ReplaySubscriber
    private let subscribesUntil: UInt64
    private(set) var subscriptions: ReplaySubscriptions = ReplaySubscriptions()
    /// The rounds that wait for a cursor, and those that have one, each oldest first.
    private var pending: [ReplayRound] = []
    private(set) var sending: [ReplayRound] = []
    private(set) var held: SessionQueue = SessionQueue()
    private var heldMemory: ReplayBudget.Reservation?
    /// Some held messages must be stored as soon as their subscription is acknowledged.
    private(set) var holdsMessagesToStore: Bool = false
    /// The memory of the replayed messages that were copied into the session's queue.
    var queuedCopies: ReplayBudget.Reservation?
    /// How many steps the cursors have advanced.
    var steps: Int = 0
    var isWatched: Bool = false
    private var roundCount: Int = 0
    private var filterBytes: Int = 0
    /// Live messages pass unchecked after this time.
    private var checksUntil: UInt64 = 0
    var hasTicket: Bool = false
    var hasCountedOverflow: Bool = false
    var position: ReplayPosition

    init(_ subscriber: ReplaySubscriber, replay: FailoverReplay, now: UInt64) {
        (self.subscriber, self.replay) = (subscriber, replay)
        self.position = ReplayPosition(replayMilliseconds: replay.milliseconds)
        self.subscribesUntil = now.shifted(by: FailoverReplay.subscribeMilliseconds)
    }

    var isPending: Bool { !self.pending.isEmpty }
    var isActive: Bool { self.isPending || !self.sending.isEmpty }

    func acceptsRounds(now: UInt64) -> Bool {
        now < self.subscribesUntil && self.roundCount < Self.roundsMax && self.filterBytes < Self.filterBytesMax
    }

    /// - Returns: the subscriptions whose filters are new on this connection.
    func add(_ subscriptions: [ReplayRound.Subscription], to round: ReplayRound) -> [ReplayRound.Subscription] {
        self.roundCount += 1
        self.filterBytes += subscriptions.reduce(0) { $0 + $1.filter.count + Self.subscriptionBytes }
        return subscriptions.filter { self.subscriptions.add($0, to: round) }
    }

    /// Makes the live messages for these subscriptions wait for the round.
    func begin(_ round: ReplayRound, for subscriptions: [ReplayRound.Subscription]) {
        round.pending = subscriptions
        self.pending.append(round)
        self.checksUntil = .max
    }

    /// - Parameter cursor: nil if there is nothing to replay.
    func onGranted(_ cursor: ReplayCursor?, for round: ReplayRound, now: UInt64) {
        if let index = self.pending.firstIndex(where: { $0 === round }) { self.pending.remove(at: index) }
        (round.pending, round.cursor) = (nil, cursor)
        if cursor != nil { self.sending.append(round) }
        self.limitChecks(now: now)
    }

    func end(_ round: ReplayRound, now: UInt64) {
        if let index = self.sending.firstIndex(where: { $0 === round }) { self.sending.remove(at: index) }
        round.cursor = nil
        self.limitChecks(now: now)
    }

    func endAllRounds(now: UInt64) {
        for round in self.pending + self.sending { (round.pending, round.cursor) = (nil, nil) }
        (self.pending, self.sending) = ([], [])
        self.limitChecks(now: now)
    }

    private func limitChecks(now: UInt64) {
        if !self.isActive { self.checksUntil = self.hasTicket ? now.shifted(by: Self.liveCopyMilliseconds) : 0 }
    }

    func checksMessages(now: UInt64) -> Bool { now < self.checksUntil || !self.held.isEmpty }

    /// The subscriptions that match a topic; none if the topic is not replayed.
    func matches(_ topic: UnsafeRawBufferPointer) -> [ReplaySubscriptions.Match] {
        self.replay.filters.match(topic) ? self.subscriptions.matches(topic) : []
    }

    /// - Returns: false if the budget has no room for the message.
    func hold(_ message: MessageView, _ options: SendOptions, mustStore: Bool) -> Bool {
        let memory = self.heldMemory ?? ReplayBudget.Reservation(of: self.replay.budget)
        guard memory.grow(by: MessageRecord.size(of: message) + SessionQueue.entryBytes) else { return false }
        self.heldMemory = memory
        self.held.append(message, options)
        self.holdsMessagesToStore = self.holdsMessagesToStore || mustStore
        return true
    }

    func takeHeld() -> SessionQueue {
        (self.heldMemory, self.holdsMessagesToStore) = (nil, false)
        return exchange(&self.held, with: SessionQueue())
    }

    func onDelivered(_ id: MessageID, now: UInt64) {
        self.position.onDelivered(id, now: now)
    }
}

@available(*, unavailable)
extension ReplayProgress: Sendable {}
