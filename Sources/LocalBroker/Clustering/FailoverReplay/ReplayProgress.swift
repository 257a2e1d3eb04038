import NIOCore
import Protocol

/// Tracks which messages on the replayed topics a connection has received. This joins a replay to the live messages,
/// and gives the position for the next replay.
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
    /// The rounds, oldest first. A topic belongs to the first round that matches it.
    private var rounds: [ReplayRound] = []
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

    var isPending: Bool { self.rounds.contains { $0.held != nil } }

    func acceptsRounds(now: UInt64) -> Bool {
        now < self.subscribesUntil && self.rounds.count < Self.roundsMax && self.filterBytes < Self.filterBytesMax
    }

    func add(_ round: ReplayRound) {
        self.filterBytes += round.subscriptions.reduce(0) { $0 + $1.filter.count + Self.subscriptionBytes }
        self.rounds.append(round)
        if round.held != nil { self.checksUntil = .max }
    }

    func onRoundEnded(now: UInt64) {
        if !self.isPending { self.checksUntil = self.hasTicket ? now.shifted(by: Self.liveCopyMilliseconds) : 0 }
    }

    func checksMessages(now: UInt64) -> Bool { now < self.checksUntil }

    func round(for topic: UnsafeRawBufferPointer) -> ReplayRound? {
        guard self.replay.filters.match(topic) else { return nil }
        return self.rounds.first { $0.subscriptions.contains { $0.matches(topic) } }
    }

    func onDelivered(_ id: MessageID, now: UInt64) {
        self.position.onDelivered(id, now: now)
    }
}

@available(*, unavailable)
extension ReplayProgress: Sendable {}
