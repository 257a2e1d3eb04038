import NIOCore
import Protocol

/// Tracks which messages on the replayed topics a connection has received. This joins a replay to the live messages,
/// and gives the position for the next replay.
///
/// Owned by the shard's event loop.
final class ReplayProgress {
    /// `liveCopyMilliseconds` is how long the live copy of a replayed message may be in transit. `transitMilliseconds`
    /// is how long any message may have been in transit when a connection ends.
    private static let liveCopyMilliseconds: Int64 = 30_000
    private static let transitMilliseconds: Int64 = 2_000
    /// Limits the streams that are tracked, because each restart of a node begins new ones.
    private static let streamsMax: Int = 256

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
    private var subscribedAt: UInt64?
    private var delivered: [UInt64: (sequence: UInt64, time: UInt64)] = [:]

    init(_ subscriber: ReplaySubscriber, replay: FailoverReplay, now: UInt64) {
        (self.subscriber, self.replay) = (subscriber, replay)
        self.subscribesUntil = now.shifted(by: FailoverReplay.subscribeMilliseconds)
    }

    var hasSubscribed: Bool { self.subscribedAt != nil }
    var isPending: Bool { self.rounds.contains { $0.held != nil } }

    func onSubscribed(now: UInt64) {
        self.subscribedAt = self.subscribedAt ?? now
    }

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
        guard id.isPresent else { return }
        self.delivered[id.stream] = (max(self.delivered[id.stream]?.sequence ?? 0, id.sequence), now)
        guard self.delivered.count > Self.streamsMax else { return }
        // Keep only the most recently used streams. Streams can accumulate quickly, because each will has its own.
        let recent = self.delivered.sorted { $0.value.time > $1.value.time }.prefix(Self.streamsMax / 2)
        self.delivered = Dictionary(uniqueKeysWithValues: recent.map { ($0.key, $0.value) })
    }

    /// - Parameters:
    ///   - unsent: the messages that end with the connection.
    ///   - isOrderly: the bytes that were written to the socket will reach the client.
    func ticket(unsent: [SessionQueue], isOrderly: Bool, now: UInt64) -> ReplayTicket {
        let since = now.shifted(by: -Self.transitMilliseconds)
        var ticket = ReplayTicket(time: now, since: max(since, self.subscribedAt ?? 0))
        guard isOrderly else { return ticket }
        var delivered = self.delivered.filter { $0.value.time >= since }.mapValues(\.sequence)
        var rewound: Set<UInt64> = []
        for queue in unsent {
            queue.forEachWaiting { _, record in
                guard let id = MessageRecord.read(record)?.id, id.isPresent, rewound.insert(id.stream).inserted else {
                    return
                }
                delivered[id.stream] = id.sequence &- 1
            }
        }
        if !rewound.isEmpty {
            // The unsent messages can be older than `transitMilliseconds`, so the replay must start earlier.
            delivered.merge(self.delivered.mapValues(\.sequence)) { own, _ in own }
            ticket.since = max(now.shifted(by: -self.replay.milliseconds), self.subscribedAt ?? 0)
        }
        ticket.delivered = Dictionary(
            uniqueKeysWithValues: delivered.prefix(Self.streamsMax).map { ($0.key, $0.value) }
        )
        return ticket
    }
}

@available(*, unavailable)
extension ReplayProgress: Sendable {}
