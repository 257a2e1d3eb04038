package import Protocol

/// One step of listing or purging a session's queue, for an operator.
package struct QueueScan: Sendable {
    /// How far a scan has come.
    package struct Position: Codable, Equatable, Sendable {
        /// For a stored queue, the number of the last message examined. Otherwise, the count of messages examined.
        var after: UInt64
        /// The number of the newest message at the start. Later ones are ignored, so that a scan ends.
        var through: UInt64
    }

    /// What a step has found.
    package struct Part: Sendable {
        package var messages: [QueuedMessage] = []
        package var deleted: Int = 0
        /// Matching messages that the client is receiving, which cannot be deleted.
        package var kept: Int = 0
        /// Nil at the end of the queue.
        package var next: Position?
        /// The earliest expiry among the messages that remain, if the scan `makesRoom`; 0 if none expires.
        var earliestExpiry: UInt64 = 0

        package init() {}
    }

    package enum Outcome: Sendable {
        case part(Part)
        /// The session is migrating, or its queue is being read. The step can be repeated in a moment.
        case busy
        /// The client has no session on this node.
        case missing
    }

    /// A client ID or a share group: `$share/GROUP` or `$share/GROUP/FILTER`.
    package var queue: String
    package var topicFilter: String?
    /// Selects the messages that were queued before this time, in milliseconds since the Unix epoch.
    package var queuedBefore: UInt64?
    /// Selects the messages that have expired by this time of the broker's clock.
    var expiredBy: UInt64?
    /// Whether the scan deletes expired messages to make room in a full queue (see `ExpiredMessages`). Such a scan
    /// never deletes messages in flight.
    var makesRoom: Bool = false
    package var purges: Bool
    /// How many messages to list.
    package var limit: Int
    package var position: Position?

    package init(queue: String, topicFilter: String?, queuedBefore: UInt64?, purges: Bool, limit: Int) {
        self.queue = queue
        self.topicFilter = topicFilter
        self.queuedBefore = queuedBefore
        self.purges = purges
        self.limit = limit
    }

    package static func isGroup(_ queue: String) -> Bool { queue.utf8.starts(with: "$share/".utf8) }

    /// Whether a shared subscription's filter belongs to the group.
    package static func group(_ name: String, includes filter: [UInt8]) -> Bool {
        let isWholeGroup: Bool = name.utf8.count(where: { $0 == UInt8(ascii: "/") }) == 1
        return isWholeGroup ? filter.starts(with: "\(name)/".utf8) : filter.elementsEqual(name.utf8)
    }

    private var isSelective: Bool { self.topicFilter != nil || self.queuedBefore != nil || self.expiredBy != nil }

    var needsRecords: Bool { !self.purges || self.isSelective }

    /// - Parameter record: the message's record; empty if the queue did not keep it.
    func matches(_ record: RecordView) -> Bool {
        guard self.isSelective else { return true }
        guard let message: MessageView = MessageRecord.read(record) else { return false }
        if let limit: UInt64 = self.queuedBefore, PublicationTime.of(message) ?? .max >= limit { return false }
        if let time: UInt64 = self.expiredBy, message.remainingExpiry(nowMilliseconds: time) != 0 { return false }
        guard let filter: String = self.topicFilter else { return true }
        return ClientID(text: filter).withBytes { TopicFilter.matches(filter: $0, topic: message.topic) }
    }
}

/// The description of a message in a queue.
package struct QueuedMessage: Sendable {
    private static let payloadBytesMax: Int = 256

    package let isInFlight: Bool
    package let qos: QoS
    package let retain: Bool
    /// Nil for a message in flight to a clean session, because such a session does not keep the message's record.
    package let topic: String?
    package let payloadStart: [UInt8]
    package let payloadSize: Int
    /// In milliseconds since the Unix epoch. Nil if it is unknown, as for messages that release 0.3.0 has queued.
    package let time: UInt64?

    init(_ entry: SessionQueue.Entry, record: RecordView) {
        let message: MessageView? = MessageRecord.read(record)
        self.isInFlight = entry.state != .waiting
        self.qos = entry.qos
        self.retain = entry.retain
        self.topic = message.map { String(decoding: $0.topic, as: UTF8.self) }
        self.payloadStart = message.map { Array($0.payload.prefix(Self.payloadBytesMax)) } ?? []
        self.payloadSize = message?.payload.count ?? 0
        self.time = message.flatMap(PublicationTime.of)
    }
}
