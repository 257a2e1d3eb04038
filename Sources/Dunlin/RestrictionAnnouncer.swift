import Gossip
import LocalBroker
import Synchronization

/// Exchanges `Restrictions` with the other members, in a gossip tag.
///
/// A node passes on what it has learned, so that a new member learns it even while the restricted ones are down.
final class RestrictionAnnouncer: Sendable {
    static let tag: String = "restricts"

    private struct State {
        /// The reference is weak, because gossip keeps this object for its events.
        weak var gossip: GossipNode?
        var announcement: Task<Void, Never>?
    }

    private let broker: Broker
    private let state: Mutex<State> = Mutex(State())

    init(_ broker: Broker) {
        self.broker = broker
    }

    func onMembership(_ event: MembershipEvent) {
        switch event {
        case .joined(let member), .updated(let member), .replaced(_, let member):
            if let text: String = member.tags[Self.tag], self.broker.onAnnounced(Restrictions(text: text)) {
                self.announce()
            }
        default: break
        }
    }

    /// - Parameter announced: the tag with which gossip has started.
    func follow(_ gossip: GossipNode, announced: String?) {
        self.state.withLock { $0.gossip = gossip }
        if self.broker.restrictions != Restrictions(text: announced ?? "") { self.announce() }
    }

    private func announce() {
        self.state.withLock { state in
            guard let gossip: GossipNode = state.gossip else { return }
            state.announcement = Task { [broker = self.broker, previous = state.announcement] in
                await previous?.value
                // This fails only if the tags are at their size limit. The restricted members still announce theirs.
                try? await gossip.addTag(Self.tag, broker.restrictions.text)
            }
        }
    }
}
