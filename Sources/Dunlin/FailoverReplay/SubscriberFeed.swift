import LocalBroker

/// Decides what a node still has to tell each peer about its subscribers. A value without I/O or clock.
struct SubscriberFeed: Sendable {
    private struct Backlog {
        var isFirst: Bool = true
        /// Nil for a connection that has ended without a ticket.
        var changes: [ReplaySubscriber.Key: ReplaySubscriber?]
    }

    /// Fits into a request, even with the longest tickets.
    private static let pageSize: Int = 64

    private var open: [ReplaySubscriber.Key: ReplaySubscriber] = [:]
    private var backlogs: [String: Backlog] = [:]

    mutating func onChange(_ key: ReplaySubscriber.Key, to subscriber: ReplaySubscriber?) {
        self.open[key] = subscriber?.isOpen == true ? subscriber : nil
        for peer in Array(self.backlogs.keys) { self.backlogs[peer]?.changes.updateValue(subscriber, forKey: key) }
    }

    /// The peer needs the whole list, because its link is new or an update may have been lost.
    mutating func restart(for peer: String, tickets: [ReplaySubscriber]) {
        self.backlogs[peer] = Backlog(changes: self.open.merging(tickets.map { ($0.key, $0) }) { $1 })
    }

    mutating func suspend(for peer: String) { self.backlogs[peer] = nil }

    /// Removes the next update of each peer that lacks something.
    mutating func takeUpdates(from process: ReplaySubscriber.Process, now: UInt64) -> [String: ReplayUpdate] {
        var updates: [String: ReplayUpdate] = [:]
        for peer in Array(self.backlogs.keys) {
            guard var backlog = self.backlogs.removeValue(forKey: peer) else { continue }
            var update = ReplayUpdate(process: process, now: now, isFirst: exchange(&backlog.isFirst, with: false))
            let page = Array(backlog.changes.prefix(Self.pageSize))
            for (key, subscriber) in page {
                backlog.changes.removeValue(forKey: key)
                if let subscriber { update.changed.append(subscriber) } else { update.closed.append(key) }
            }
            if update.isFirst || !page.isEmpty { updates[peer] = update }
            self.backlogs[peer] = backlog
        }
        return updates
    }
}
