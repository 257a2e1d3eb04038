import DunlinBridgeCore
import LocalBroker

/// Sends a bridge's retained messages again when the remote broker may lack them. It outlasts connections.
struct RetainedOffers {
    private let rules: BridgeRules
    /// The filters whose retained messages are resent only after the remote broker's retained messages have arrived,
    /// because those may be newer.
    private var waiting: [String] = []

    init(rules: BridgeRules) {
        self.rules = rules
    }

    /// Offers the retained messages that the remote broker may lack. Call this method while the local connection's
    /// window is still zero, so that the offer includes the changes that the queue has missed.
    mutating func onConnected(doubt: RemoteSession.Doubt, _ local: LocalConnection) {
        var filters: (changed: [String], doubtful: [String]) = ([], [])
        local.update { filters = $0.offerRetained(doubt: doubt) }
        local.link.resendRetained(filters: filters.changed)
        self.waiting += filters.doubtful.filter { !self.waiting.contains($0) }
        if !self.rules.mayEcho { self.onRemoteRetainedReceived(local) }
    }

    mutating func onRemoteRetainedReceived(_ local: LocalConnection) {
        local.link.releaseImportedRetained()
        // If the remote broker has kept its retained messages, skip the two-way filters. Any message that it lacks on
        // those topics was deleted there.
        let hasRetained: Bool = local.link.hasRemoteKeptRetained
        local.link.resendRetained(
            filters: exchange(&self.waiting, with: []).filter { !(hasRetained && self.rules.isTwoWay($0)) }
        )
    }
}
