import Protocol

/// Tracks how far a connection has received each stream of messages, which determines its `ReplayTicket`. A value
/// without I/O or clock.
///
/// A message counts as delivered once the session has it. When the connection ends, the ticket goes back to the first
/// message that is still queued, or that the client's TCP stack has not acknowledged. To find the latter, the bytes to
/// the client are divided into short *segments*, and the first message of each stream in a segment is remembered.
///
/// A QoS 1 or 2 message stays queued until the client has completed it. Having reached the client's host is not enough,
/// because a library that fails to write an acknowledgement discards what it has not read yet.
struct ReplayPosition {
    private struct Mark {
        /// The offset in the connection's bytes at which the next segment begins, if there is one.
        var segmentEnd: UInt64 = .max
        var id: MessageID
    }

    /// How long any message may have been in transit when a connection ends.
    private static let transitMilliseconds: Int64 = 2_000
    /// The limits of a segment, and thus of the acknowledged messages that a ticket includes.
    private static var segmentBytes: UInt64 { 2_048 }
    private static var segmentMilliseconds: Int64 { 100 }
    /// TCP may delay the acknowledgement of this many bytes, although the client has them.
    private static let delayedBytesMax: UInt64 = UInt64(SendPacer.windowMin)
    /// With fewer marks, removing them is not worth a system call.
    private static let marksMin: Int = 32

    private let replayMilliseconds: Int64
    private(set) var subscribedAt: UInt64?
    private var delivered: [UInt64: (sequence: UInt64, time: UInt64)] = [:]
    private var marks: [Mark] = []
    private var marksMax: Int = Self.marksMin
    private var segment: (end: UInt64, until: UInt64, firstMark: Int) = (0, 0, 0)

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
        guard self.delivered.count > ReplayTicket.streamsMax else { return }
        let newestFirst = self.delivered.sorted { $0.value.time > $1.value.time }
        self.delivered = Self.keeping(ReplayTicket.streamsMax / 2, of: newestFirst)
    }

    /// The first `count` streams, with those of wills last. Each will has its own stream, so a burst of wills would
    /// otherwise displace the position of the ordinary messages, which would then be replayed a second time.
    private static func keeping<Value>(_ count: Int, of streams: [(key: UInt64, value: Value)]) -> [UInt64: Value] {
        func isWill(_ stream: UInt64) -> Bool { MessageID(stream: stream, sequence: 0).isWill }
        let ordered = streams.filter { !isWill($0.key) } + streams.filter { isWill($0.key) }
        return Dictionary(uniqueKeysWithValues: ordered.prefix(count).map { ($0.key, $0.value) })
    }

    /// - Parameter offset: where the message begins in the connection's bytes.
    /// - Returns: whether `onAcknowledged` must be called, because there are many marks or old ones.
    mutating func onSending(_ id: MessageID, at offset: UInt64, now: UInt64) -> Bool {
        var hasOldMarks = false
        if offset >= self.segment.end || now >= self.segment.until {
            hasOldMarks = !self.marks.isEmpty && now >= self.segment.until.shifted(by: Self.transitMilliseconds)
            for index in self.segment.firstMark..<self.marks.count { self.marks[index].segmentEnd = offset }
            self.segment = (offset + Self.segmentBytes, now.shifted(by: Self.segmentMilliseconds), self.marks.count)
        }
        if id.isPresent, !self.marks[self.segment.firstMark...].contains(where: { $0.id.stream == id.stream }) {
            self.marks.append(Mark(id: id))
        }
        return hasOldMarks || self.marks.count >= self.marksMax
    }

    /// - Parameter offset: the client's TCP stack has acknowledged all bytes before it.
    mutating func onAcknowledged(through offset: UInt64) {
        let count = self.marks.prefix { $0.segmentEnd <= offset }.count
        self.marks.removeFirst(count)
        self.segment.firstMark -= count
        self.marksMax = max(Self.marksMin, 2 * self.marks.count)
    }

    /// - Parameters:
    ///   - queues: the messages that end with the connection.
    ///   - unacknowledged: the offsets of the bytes that the client's TCP stack has not acknowledged.
    ///   - isOrderly: false if the client has been unreachable for an unknown time.
    func ticket(queues: [SessionQueue], unacknowledged: Range<UInt64>, isOrderly: Bool, now: UInt64) -> ReplayTicket {
        let since = now.shifted(by: -Self.transitMilliseconds)
        var ticket = ReplayTicket(time: now, since: max(since, self.subscribedAt ?? 0))
        guard isOrderly else { return ticket }
        var rewound: [UInt64: UInt64] = [:]
        func rewind(to id: MessageID) { rewound[id.stream] = min(rewound[id.stream] ?? .max, id.sequence &- 1) }
        if unacknowledged.upperBound - unacknowledged.lowerBound > Self.delayedBytesMax {
            for mark in self.marks where mark.segmentEnd > unacknowledged.lowerBound { rewind(to: mark.id) }
        }
        func include(_: SessionQueue.Entry, _ record: RecordView) {
            if let id = MessageRecord.read(record)?.id, id.isPresent { rewind(to: id) }
        }
        for queue in queues {
            queue.forEachUnfinished(include)
            queue.forEachWaiting(include)
        }
        if !rewound.isEmpty {
            // The missed messages can be older than `transitMilliseconds`, so the replay must start earlier.
            ticket.since = max(now.shifted(by: -self.replayMilliseconds), self.subscribedAt ?? 0)
        }
        let delivered = self.delivered.filter { !rewound.isEmpty || $0.value.time >= since }.mapValues(\.sequence)
        ticket.delivered = Self.keeping(ReplayTicket.streamsMax, of: Array(delivered.merging(rewound) { $1 }))
        return ticket
    }
}
