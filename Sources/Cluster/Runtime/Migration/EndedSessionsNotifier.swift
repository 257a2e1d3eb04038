import DunlinClusterCore
import LocalBroker
import NIOCore

/// Tells peers which sessions have ended here, so that they end their provisional copies instead of merging them back.
///
/// Owned by the link loop.
final class EndedSessionsNotifier {
    /// The minimum time between two notices to a peer. A peer announces adopted sessions one by one, and need not get
    /// the list for each.
    private static let interval: TimeAmount = .milliseconds(500)

    private unowned let hub: LinkHub
    private let broker: Broker
    /// The peers that were notified within the interval, and whether another notice is due.
    private var recent: [String: Bool] = [:]

    init(hub: LinkHub, broker: Broker) {
        self.hub = hub
        self.broker = broker
    }

    func notify(_ peer: String) {
        guard self.recent[peer] == nil else {
            self.recent[peer] = true
            return
        }
        guard let ended = self.broker.endedSessions else { return }
        self.hub.send(control: MigrationMessage.ended(ended).encode(), to: peer)
        self.recent[peer] = false
        self.hub.loop.assumeIsolated().scheduleTask(in: Self.interval) { [weak self] in
            if self?.recent.removeValue(forKey: peer) == true { self?.notify(peer) }
        }
    }
}

@available(*, unavailable)
extension EndedSessionsNotifier: Sendable {}
