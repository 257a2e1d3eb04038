import LocalBroker

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Follows a peer's `ReplayBuffer`, and keeps the messages until the snapshot takes them. A value without I/O or clock.
struct ReplayMirror: Sendable {
    /// A request asks for this much extra history, to allow for its time in transit.
    private static let slackMilliseconds: Int64 = 3_000

    /// The time, on this node's clock, from which the mirror has the peer's messages.
    private let since: UInt64
    /// The peer's number in the snapshot.
    let source: UInt16
    private(set) var position: Int = 0
    private var buffer: ReplayBuffer = ReplayBuffer()
    private var partialEntry: [UInt8] = []
    /// The offset from the peer's clock to this node's. The fastest response gives the best estimate.
    private var shift: Int64 = .max
    private var contacts: ReplayTickets.Failures = [:]

    init(since: UInt64, source: UInt16) {
        (self.since, self.source) = (since, source)
    }

    func request(now: UInt64, uses: [ReplayTickets.Key: ReplayTickets.Use]) -> ReplayFetch {
        let age = UInt32(clamping: now.lead(over: self.since.shifted(by: -Self.slackMilliseconds)))
        return ReplayFetch(position: self.position, ageMilliseconds: age, uses: uses)
    }

    mutating func apply(_ response: ReplayFetch.Response, bytesMax: Int, now: UInt64) {
        self.shift = min(self.shift, now.lead(over: response.now))
        self.contacts = response.contacts
        if response.position != self.position {
            self.partialEntry = []
            self.buffer.evictedThrough = max(self.buffer.evictedThrough, response.evictedThrough)
        }
        self.position = response.position &+ response.bytes.count
        self.partialEntry += response.bytes
        self.buffer.append(entriesOf: &self.partialEntry)
        self.buffer.trim(bytesMax: bytesMax)
    }

    /// Removes the messages that have arrived since the last call; nil if the peer has never responded.
    mutating func takeMessages() -> ReplaySnapshot.Addition? {
        guard self.shift != .max else { return nil }
        let messages = exchange(&self.buffer, with: ReplayBuffer())
        return ReplaySnapshot.Addition(messages, source: self.source, shift: self.shift)
    }

    /// The time of the first of the peer's messages that the client may have missed, on this node's clock. After a
    /// failure, only the peer knows which of its messages the failed node had confirmed.
    func start(for ticket: ReplayTicket) -> UInt64 {
        let contact = ticket.failed.flatMap { self.contacts[$0] }.map {
            ReplayTicket.start(afterContactAt: $0.shifted(by: self.shift))
        }
        return max(contact ?? ticket.since, ticket.earliestStart)
    }
}
