import Protocol

/// Tracks how far a connection has received each stream of messages, which determines its `ReplayTicket`. A value
/// without I/O or clock.
struct ReplayPosition {
    /// How long any message may have been in transit when a connection ends.
    private static let transitMilliseconds: Int64 = 2_000
    /// Limits the streams that are tracked, because each restart of a node begins new ones.
    private static let streamsMax: Int = 256

    private let replayMilliseconds: Int64
    private var subscribedAt: UInt64?
    private var delivered: [UInt64: (sequence: UInt64, time: UInt64)] = [:]

    init(replayMilliseconds: Int64) {
        self.replayMilliseconds = replayMilliseconds
    }

    var hasSubscribed: Bool { self.subscribedAt != nil }

    mutating func onSubscribed(now: UInt64) {
        self.subscribedAt = self.subscribedAt ?? now
    }

    mutating func onDelivered(_ id: MessageID, now: UInt64) {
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
            ticket.since = max(now.shifted(by: -self.replayMilliseconds), self.subscribedAt ?? 0)
        }
        ticket.delivered = Dictionary(
            uniqueKeysWithValues: delivered.prefix(Self.streamsMax).map { ($0.key, $0.value) }
        )
        return ticket
    }
}
