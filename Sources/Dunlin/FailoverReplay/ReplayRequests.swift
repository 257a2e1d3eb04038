import DunlinControl
import LocalBroker

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Tells a peer which subscribers have come and gone. Like all times in these requests, `now` is on the sender's clock.
struct ReplayUpdate: ControlRequest {
    typealias Response = [String: String]

    static let command: String = "replay-update"

    var process: ReplaySubscriber.Process
    var now: UInt64
    /// Whether this update starts a new list of subscribers.
    var isFirst: Bool
    var changed: [ReplaySubscriber] = []
    var closed: [ReplaySubscriber.Key] = []
    /// Tickets of any node that have been used.
    var uses: [ReplayTickets.Key: ReplayTickets.Use] = [:]
}

/// Asks a peer to respond once its clients have been sent all messages that precede this request on the link.
struct ReplayConfirmation: ControlRequest {
    typealias Response = [String: String]

    static let command: String = "replay-confirm"
}

/// Asks a peer for its records of these clients' earlier connections, which determine where their replays begin.
struct ReplayLookup: ControlRequest {
    struct Response: Codable, Sendable {
        var now: UInt64
        var subscribers: [ReplaySubscriber]
    }

    static let command: String = "replay-lookup"

    var clients: [ReplaySubscriber]
}

/// Asks a peer for a part of its `ReplayBuffer`.
struct ReplayFetch: ControlRequest {
    struct Response: Codable, Sendable {
        var now: UInt64
        var position: Int
        var bytes: Data
        var end: Int
        var evictedThrough: UInt64
        var contacts: ReplayTickets.Failures
    }

    static let command: String = "replay-fetch"
    /// The size limit of one part, chosen so that it fits into a response however JSON encodes it.
    static let bytesMax: Int = 256 << 10

    var position: Int
    var ageMilliseconds: UInt32
    var uses: [ReplayTickets.Key: ReplayTickets.Use]
}

extension UInt64 {
    /// The offset that converts a peer's times to this node's, if the peer's clock showed `other` when this node's
    /// showed `self`.
    func lead(over other: UInt64) -> Int64 { Int64(clamping: self) - Int64(clamping: other) }
}
