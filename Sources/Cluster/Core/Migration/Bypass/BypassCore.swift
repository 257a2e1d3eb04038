/// Decides when a claim may rely on `ClientLocationTable` instead of an unresponsive peer's response. This is a
/// *bypass*.
///
/// The table is complete for a peer that has listed its sessions and awaits this node's response before it accepts a
/// client. If two nodes bypassed each other, a client that moves between them would not find its session. A node
/// therefore announces a bypass through a third node, the *witness*. The witness's notice precedes its responses to the
/// unresponsive node's later claims, so that node stops relying on its own table in time, even if the direct link is
/// stalled.
///
/// A bypass is requested if, at three consecutive checks, some claim lacks only that peer's response and the peer has
/// responded to none in between. The round trip to the witness also keeps a node from mistaking its own stall for a
/// peer's. The peer still receives all claims, and its next response ends the bypass. `MigrationCore.canBypass` decides
/// which claims may use it.
package struct BypassCore: Sendable {
    private struct Peer: Sendable {
        /// The numbers of the latest query that was sent to the peer, and of the latest that was received from it.
        var sentQuery: UInt64?
        var receivedQuery: UInt64?
        /// The peer has confirmed that this node knows of all its sessions.
        var isComplete: Bool = false
        var isLinked: Bool = false
        /// The number of session lists that are being collected for the peer.
        var pendingLists: Int = 0
    }

    private struct Bypass: Sendable {
        let number: UInt64
        let witness: String
        var isGranted: Bool = false
    }

    private static let failedChecksMax: Int = 3

    /// For each peer, the number of consecutive checks since its last response at which a claim was waiting only for
    /// that peer.
    private var failedChecks: [String: Int] = [:]
    private var peers: [String: Peer] = [:]
    /// The requested and granted bypasses, by the name of the unresponsive peer.
    private var bypasses: [String: Bypass] = [:]
    private var lastNumber: UInt64

    /// - Parameter epoch: this node's boot epoch, which keeps numbers unique across restarts.
    init(epoch: UInt64) {
        self.lastNumber = epoch << 16
    }

    var isIdle: Bool { self.bypasses.isEmpty }

    var hasSuspects: Bool { !self.failedChecks.isEmpty }

    func isBypassed(_ peer: String) -> Bool {
        self.bypasses[peer]?.isGranted == true && self.peers[peer]?.isComplete == true
    }

    // MARK: Session lists

    /// The link to a member is up. Call `onListBegun` first if the member needs a list.
    package mutating func onLinkUp(_ peer: String) -> [MigrationCore.Action] {
        self.peers[peer, default: Peer()].isLinked = true
        // If this node was isolated, the peers that are still unlinked have accepted clients without it.
        for (name, other) in self.peers where !other.isLinked { self.peers[name]?.isComplete = false }
        return self.query(peer) + self.respond(to: peer)
    }

    mutating func onLinkDown(_ peer: String) {
        self.peers[peer]?.isLinked = false
    }

    package mutating func onListBegun(for peer: String) {
        self.peers[peer, default: Peer()].pendingLists += 1
    }

    package mutating func onListSent(to peer: String) -> [MigrationCore.Action] {
        guard let count = self.peers[peer]?.pendingLists, count > 0 else { return [] }
        self.peers[peer]?.pendingLists = count - 1
        return self.respond(to: peer)
    }

    /// Drops the peer's state and the bypasses that involve the peer. Its link is closed too, so the peer sends a new
    /// query if it returns.
    mutating func onPeerAbsent(_ peer: String) {
        let pendingLists: Int = self.peers.removeValue(forKey: peer)?.pendingLists ?? 0
        if pendingLists > 0 { self.peers[peer] = Peer(pendingLists: pendingLists) }
        self.bypasses = self.bypasses.filter { $0.key != peer && $0.value.witness != peer }
    }

    private mutating func query(_ peer: String) -> [MigrationCore.Action] {
        self.lastNumber += 1
        self.peers[peer]?.sentQuery = self.lastNumber
        self.peers[peer]?.isComplete = false
        return [.send(.bypass(BypassMessage(.query, self.lastNumber)), to: peer)]
    }

    private func respond(to name: String) -> [MigrationCore.Action] {
        guard let peer = self.peers[name], peer.isLinked, let number = peer.receivedQuery else { return [] }
        return [.send(.bypass(BypassMessage(peer.pendingLists == 0 ? .complete : .incomplete, number)), to: name)]
    }

    // MARK: Bypasses

    /// Requests a bypass of each peer that has failed enough checks. A claim's age is not used as evidence, because
    /// under load all responses are late, and some peer is always the last.
    ///
    /// - Parameter unresponsive: the peers whose response is the only one that some claim lacks.
    mutating func onCheck(unresponsive: Set<String>) -> [MigrationCore.Action] {
        let previous: [String: Int] = exchange(&self.failedChecks, with: [:])
        var actions: [MigrationCore.Action] = []
        for peer in unresponsive.sorted() {
            let count: Int = previous[peer, default: 0] + 1
            self.failedChecks[peer] = count
            if count >= Self.failedChecksMax { actions += self.onUnresponsive(of: peer) }
        }
        return actions
    }

    private mutating func onUnresponsive(of peer: String) -> [MigrationCore.Action] {
        guard self.bypasses[peer] == nil, self.peers[peer]?.sentQuery != nil else { return [] }
        let candidates: [String: Peer] = self.peers.filter {
            $0.key != peer && $0.value.isLinked && self.bypasses[$0.key] == nil
        }
        guard let witness = candidates.keys.min() else { return [] }
        self.lastNumber += 1
        self.bypasses[peer] = Bypass(number: self.lastNumber, witness: witness)
        return [.send(.bypass(BypassMessage(.request, self.lastNumber, node: peer)), to: witness)]
    }

    mutating func onMessage(_ message: BypassMessage, from sender: String) -> [MigrationCore.Action] {
        switch message.step {
        case .query:
            // A witness that has reconnected may have dropped a request.
            self.bypasses = self.bypasses.filter { $0.key != sender && $0.value.witness != sender }
            self.peers[sender, default: Peer()].receivedQuery = message.number
            return self.respond(to: sender)
        case .complete, .incomplete:
            guard self.peers[sender]?.sentQuery == message.number else { return [] }
            self.peers[sender]?.isComplete = message.step == .complete
            return []
        case .request:
            guard self.peers[message.node]?.sentQuery != nil else { return [] }
            return [
                .send(.bypass(BypassMessage(.notice, 0, node: sender)), to: message.node),
                .send(.bypass(BypassMessage(.grant, message.number, node: message.node)), to: sender),
            ]
        case .notice:
            return self.peers[message.node]?.sentQuery == nil ? [] : self.query(message.node)
        case .grant:
            if self.bypasses[message.node]?.number == message.number { self.bypasses[message.node]?.isGranted = true }
            return []
        }
    }

    /// Ends the bypass of a peer that has responded to a claim. A bypass that the witness has not granted is dropped
    /// too, so that it cannot block later requests.
    mutating func onHeard(_ peer: String) {
        if self.hasSuspects { self.failedChecks[peer] = nil }
        if !self.isIdle { self.bypasses[peer] = nil }
    }
}
