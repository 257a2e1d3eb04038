import Logging
import NIOCore
import Support
import Synchronization

/// Counts and logs discarded messages. A node's broker and the brokers of its promoted replicas share one log.
///
/// A client's first discard is logged at once, and later ones in summaries, at growing intervals while discards
/// continue.
package final class DiscardLog: Sendable {
    private struct State {
        var totals: [DiscardReason: UInt64] = [:]
        var unlogged = DiscardTally()
        var losses = DiscardTally()
        var summaryAt: NIODeadline = .distantPast
        var interval: TimeAmount = DiscardLog.intervals.lowerBound
        var lastSummary: NIODeadline = .distantPast
        var onLoss: (@Sendable () -> Void)?
    }

    private static let intervals: ClosedRange<TimeAmount> = .minutes(1) ... .hours(1)

    private let state = Mutex(State())

    var totals: [DiscardReason: UInt64] { self.state.withLock { $0.totals } }

    /// The losses since the last call.
    package func takeLosses() -> [DiscardTally.Entry] { self.state.withLock { $0.losses.takeAll() } }

    /// Calls `body` when a client begins to lose messages.
    package func onLoss(_ body: @escaping @Sendable () -> Void) {
        self.state.withLock { $0.onLoss = body }
    }

    func count(_ count: Int, _ reason: DiscardReason) {
        self.state.withLock { $0.totals[reason, default: 0] += UInt64(count) }
    }

    /// Attributes messages that have been counted to a client, for the log and the alerts.
    func add(_ count: Int, for clientID: String, _ reason: DiscardReason, on loop: any EventLoop, _ logger: Logger) {
        let now: NIODeadline = loop.now
        let (first, summaryAt): (DiscardTally.Entry?, NIODeadline?) = self.state.withLock { state in
            if reason.isLoss { state.losses.add(count, for: clientID, reason) }
            let needsSummary: Bool = state.summaryAt <= now
            if needsSummary {
                let continues = state.lastSummary != .distantPast && now < state.lastSummary + state.interval
                state.interval =
                    continues ? min(state.interval * 2, Self.intervals.upperBound) : Self.intervals.lowerBound
                (state.summaryAt, state.lastSummary) = (now + state.interval, now + state.interval)
            }
            let first = state.unlogged.add(count, for: clientID, reason) ? state.unlogged.takeLast() : nil
            return (first, needsSummary ? state.summaryAt : nil)
        }
        if let summaryAt { loop.scheduleTask(deadline: summaryAt) { self.logSummary(logger) } }
        guard let first else { return }
        Self.log(first, logger)
        if reason.isLoss { self.state.withLock { $0.onLoss }?() }
    }

    /// Records the end of an abandoned session, which is a loss even if its queue is empty. The entry counts sessions.
    func onAbandoned(_ clientID: String, _ logger: Logger) {
        guard self.state.withLock({ $0.losses.add(1, for: clientID, .sessionAbandoned) }) else { return }
        logger.warning(
            "ended a session to make room: its client had been offline for more than 30 days",
            metadata: ["client": "\(clientID.logged)"]
        )
        self.state.withLock { $0.onLoss }?()
    }

    func logSummary(_ logger: Logger) {
        let entries: [DiscardTally.Entry] = self.state.withLock { state in
            // Let the next discard set a new timer, because the pending timer may belong to a promoted replica that is
            // stopping.
            state.summaryAt = .distantPast
            return state.unlogged.takeAll()
        }
        for entry in entries { Self.log(entry, logger) }
    }

    private static func log(_ entry: DiscardTally.Entry, _ logger: Logger) {
        logger.log(
            level: entry.reason.isLoss ? .warning : .info,
            "discarded QoS 1 or 2 messages: \(entry.reason.explanation)",
            metadata: [
                "client": "\(entry.clientID.isEmpty ? "(others)" : entry.clientID.logged)",
                "messages": "\(entry.count)",
            ]
        )
    }
}

extension Broker {
    package var discards: DiscardLog { self.shared.discards.withLock { $0 } }

    /// Records this broker's future discards in the `DiscardLog` of `other`.
    func reportDiscards(to other: Broker) {
        let log: DiscardLog = other.discards
        self.shared.discards.withLock { $0 = log }
    }
}
