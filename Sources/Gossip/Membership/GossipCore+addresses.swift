/// A seed that runs, but advertises an address that this node cannot reach.
package struct MisaddressedSeed: Equatable, Sendable {
    package let name: String
    /// The advertised gossip address, as `HOST:PORT`.
    package let advertised: String
    /// The IP address at which the seed responds.
    package let reachedAt: String
}

/// Detects a seed that advertises the wrong address. A host with several networks and no seeds of its own has to guess
/// which address other nodes will use.
///
/// A seed may legitimately be dialled at another address than it advertises, so it is reported only if probes of the
/// advertised address fail, none has ever succeeded, and the seed still responds afterwards.
extension GossipCore {
    /// Sorted by name.
    var misaddressedSeeds: [MisaddressedSeed] {
        self.peers.values.compactMap(Self.misaddressedSeed).sorted { $0.name < $1.name }
    }

    /// Records the result of a probe that got no UDP response. The address may still be reachable over TCP.
    mutating func noteProbe(of peer: Peer, isReachable: Bool) {
        guard isReachable || peer.addressCheck == .untested else { return }
        var peer = peer
        peer.addressCheck = isReachable ? .reachable : .failed
        self.store(peer)
    }

    /// Handles the table with which a seed has responded at `address`.
    mutating func checkAddress(ofSender exchange: PushPull, reachedAt address: NodeAddress) {
        guard let sender = exchange.entries.first?.alive, var peer = self.peers[sender.node],
            peer.addressCheck == .failed, peer.address != address, peer.bootEpoch == EarlierStart(sender).bootEpoch
        else { return }
        peer.addressCheck = .respondsElsewhere(address)
        self.store(peer)
        if let seed = Self.misaddressedSeed(peer) { self.notice(.seedMisaddressed(seed)) }
    }

    private static func misaddressedSeed(_ peer: Peer) -> MisaddressedSeed? {
        guard case .respondsElsewhere(let address) = peer.addressCheck, peer.state != .left else { return nil }
        return MisaddressedSeed(name: peer.name, advertised: peer.address.description, reachedAt: address.host)
    }
}
