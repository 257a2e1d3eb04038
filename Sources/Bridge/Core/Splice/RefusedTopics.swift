import NIOCore

/// Remembers the topics on which messages keep closing the connection, so that further messages on these topics do not
/// each need a `PoisonSearch`.
///
/// A single message may be refused for its content, so a topic is withheld only after two refusals, and not while other
/// messages on it are accepted. The refused messages may have been too large, so smaller ones are still sent.
struct RefusedTopics: Sendable {
    private struct Entry {
        var payloadBytesMin: Int
        var pause: TimeAmount = .zero
        var until: NIODeadline
    }

    static let reason: String = "the remote broker closes the connection on this topic; check its ACL and size limit"

    private static let pauses: ClosedRange<TimeAmount> = TimeAmount.minutes(1)...TimeAmount.minutes(16)
    /// How long a topic counts as permitted after a message on it was accepted.
    private static let permittedDuration: TimeAmount = .minutes(10)
    private static let countMax: Int = 256

    private var entries: [[UInt8]: Entry] = [:]
    private var permittedUntil: [[UInt8]: NIODeadline] = [:]

    var isEmpty: Bool { self.entries.isEmpty }

    /// A search has shown that a message closes the connection.
    mutating func onIdentified(topic: [UInt8], payloadBytes: Int, now: NIODeadline) {
        guard self.permittedUntil[topic] ?? .distantPast <= now else { return }
        var entry = Entry(payloadBytesMin: payloadBytes, until: now)
        if let earlier: Entry = self.entries[topic] {
            entry.payloadBytesMin = min(earlier.payloadBytesMin, payloadBytes)
            entry.pause = min(max(earlier.pause * 2, Self.pauses.lowerBound), Self.pauses.upperBound)
            entry.until = now + entry.pause
        }
        if self.entries[topic] != nil || self.entries.count < Self.countMax { self.entries[topic] = entry }
    }

    /// Whether to reject a message without sending it.
    func withholds(topic: [UInt8], payloadBytes: Int, now: NIODeadline) -> Bool {
        self.entries[topic].map { payloadBytes >= $0.payloadBytesMin && now < $0.until } ?? false
    }

    /// - Parameter isSearching: a `PoisonSearch` is in progress. The topic is then recorded as permitted, so that it is
    ///   not withheld if other messages on it are refused.
    mutating func onAccepted(topic: [UInt8], isSearching: Bool, now: NIODeadline) {
        self.entries[topic] = nil
        // Remove old entries, because messages skip the lookups in this table only while it is empty.
        if let (old, entry) = self.entries.first, entry.until + Self.pauses.upperBound < now { self.entries[old] = nil }
        guard isSearching else { return }
        if self.permittedUntil.count >= Self.countMax { self.permittedUntil = [:] }
        self.permittedUntil[topic] = now + Self.permittedDuration
    }

    /// Stops withholding all topics, because the operator may have corrected the remote broker's settings.
    mutating func endPauses() { self.entries = [:] }
}
