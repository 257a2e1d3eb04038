import DunlinClusterTypes

/// A connection with a subscription to replayed topics, as all nodes know it. Times are on the broker clock of the node
/// that holds this value.
package struct ReplaySubscriber: Codable, Hashable, Sendable {
    package struct Process: Codable, Hashable, Sendable {
        package var name: String
        package var epoch: UInt64

        package init(name: String, epoch: UInt64) {
            (self.name, self.epoch) = (name, epoch)
        }
    }

    package struct Key: Codable, Hashable, Sendable {
        package var process: Process
        var connection: UInt64
    }

    /// The maximum number of filters that are used to identify a client whose ID changes.
    static let filtersMax: Int = 16

    package var key: Key
    /// `identity` is a hash of the user name and the client ID. Each of the `aliases` is a hash of the user name, the
    /// IP address and one filter. A persistent session has no aliases.
    var identity: UInt64
    var aliases: [UInt64] = []
    /// When the connection first subscribed.
    var subscribedAt: UInt64?
    /// Set once the connection has ended because the node stopped or the virtual address moved.
    var ticket: ReplayTicket?

    package var isOpen: Bool { self.ticket == nil }

    static func hash(_ parts: String...) -> UInt64 {
        StableHash.hash(parts.joined(separator: "\0"))
    }
}

/// Where a client's replay begins.
package struct ReplayTicket: Codable, Hashable, Sendable {
    /// How long before the last contact with a failed node the replay for its clients begins.
    package static let overlapMilliseconds: Int64 = 100
    /// How much earlier the replay may begin if that node was behind. It limits the duplicates after a long congestion.
    static let lagMillisecondsMax: Int64 = 10_000
    /// Limits the streams in `delivered`, because each restart of a node begins new ones.
    static let streamsMax: Int = 256

    /// When the connection ended.
    package var time: UInt64
    /// Where the replay begins. It precedes `time` by as long as a message may have been in transit.
    package var since: UInt64
    /// The sequence number of the last message that was sent to the client from each stream.
    var delivered: [UInt64: UInt64] = [:]
    /// The process that failed; nil if it reported the end of the connection.
    package var failed: ReplaySubscriber.Process?

    /// No earlier message is replayed. A failed node may have been further behind with one peer's messages than with
    /// those of the node that derived this ticket.
    package var earliestStart: UInt64 {
        self.failed == nil ? self.since : self.since.shifted(by: -Self.lagMillisecondsMax)
    }

    /// The start of a replay for the clients of a node that last confirmed messages at this time.
    package static func start(afterContactAt time: UInt64) -> UInt64 { time.shifted(by: -Self.overlapMilliseconds) }

    /// This ticket without the messages that the client of an earlier one has received.
    func advanced(past earlier: ReplayTicket) -> ReplayTicket {
        guard earlier.time >= self.since else { return self }
        var ticket = self
        ticket.since = max(self.since, earlier.since)
        ticket.delivered.merge(earlier.delivered, uniquingKeysWith: max)
        if ticket.delivered.count > Self.streamsMax { (ticket.since, ticket.delivered) = (self.time, [:]) }
        return ticket
    }
}

extension ReplayTicket {
    /// - Parameter time: the last contact with the process.
    init(failureOf process: ReplaySubscriber.Process, at time: UInt64) {
        self.init(time: time, since: Self.start(afterContactAt: time), failed: process)
    }
}
