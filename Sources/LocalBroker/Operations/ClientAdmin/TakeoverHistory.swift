import NIOCore

/// Counts repeated session takeovers by client ID, so that two devices with one ID do not flood the log.
///
/// When the table is full, events for further IDs count as first occurrences until older entries expire.
struct TakeoverHistory: Sendable {
    enum Event: Hashable, Sendable {
        case takenOver
        /// Another node did not release the session, for example because the same ID was connecting to it.
        case refused
    }

    enum Report: Equatable, Sendable {
        /// Log the event itself.
        case event
        /// Log that the event has occurred this many times since the last summary.
        case summary(times: Int)
        case nothing
    }

    static let countMax: Int = 10_000
    /// A series ends after this time without an event. Common clients back off for up to two minutes.
    private static let quietTime: TimeAmount = .minutes(5)
    private static let intervalMax: TimeAmount = .hours(1)

    private struct Key: Hashable, Sendable {
        /// A hash, because a client ID can take 64 KiB.
        var client: Int
        var event: Event
    }

    private struct Series: Sendable {
        var eventsToLog: Int
        var times: Int = 0
        var end: NIODeadline = .distantPast
        var nextSummary: NIODeadline = .distantPast
        var interval: TimeAmount = .minutes(1)
    }

    private var series: [Key: Series] = [:]
    private var nextCleaning: NIODeadline = .distantPast

    mutating func record(_ event: Event, of clientID: ClientID, now: NIODeadline) -> Report {
        if now >= self.nextCleaning {
            self.nextCleaning = now + .minutes(1)
            self.series = self.series.filter { now < $0.value.end }
        }
        let key: Key = Key(client: clientID.hashValue, event: event)
        let known: Series? = self.series[key]
        guard known != nil || self.series.count < Self.countMax else { return .event }
        var current: Series = Series(eventsToLog: event == .takenOver ? 3 : 1)
        if let known, now < known.end { current = known }
        defer { self.series[key] = current }
        current.end = now + Self.quietTime
        current.times += 1
        guard current.eventsToLog == 0 else {
            current.eventsToLog -= 1
            return .event
        }
        guard now >= current.nextSummary else { return .nothing }
        current.nextSummary = now + current.interval
        current.interval = min(current.interval + current.interval, Self.intervalMax)
        return .summary(times: exchange(&current.times, with: 0))
    }
}
