import DunlinClusterCore
import LocalBroker
import Logging
import Support

/// Conversions between nodes whose clocks differ.
extension LinkHub {
    /// A peer has sent its clocks.
    func onClocks(_ clocks: LinkClocks, of peer: LinkPeer) {
        peer.clock.onTold(clocks, own: self.host.clocks)
        guard peer.clock.isFarOff != peer.isClockReported, let lead = peer.clock.wallLead else { return }
        peer.isClockReported = peer.clock.isFarOff
        if peer.isClockReported {
            self.logger.warning(
                "clock skew between nodes; older retained messages may overwrite newer ones; synchronize the clocks",
                metadata: ["peer": "\(peer.name.nodeDisplayName)", "clock": "\(PeerClock.words(lead: lead))"]
            )
        } else {
            self.logger.notice("clock skew between nodes resolved", metadata: ["peer": "\(peer.name.nodeDisplayName)"])
        }
    }

    /// Add it to an expiry from a peer to get this node's time.
    func expiryShift(from peer: LinkPeer) -> Int64 {
        guard let link = peer.incoming, link.version < LinkProtocol.clocksSince else { return peer.clock.shift }
        return -self.host.clocks.wallShift
    }

    /// The same, for a peer by its name.
    func expiryShift(from name: String) -> Int64 {
        self.peers[name].map { self.expiryShift(from: $0) } ?? 0
    }

    /// The link version in use with a peer. Until a link is up in either direction, version 2 is assumed.
    func version(of name: String) -> UInt8 {
        self.peers[name].flatMap { $0.outgoing.version ?? $0.incoming?.version } ?? LinkProtocol.copiesSince
    }

    func hasIdentities(_ name: String) -> Bool { self.version(of: name) >= LinkProtocol.identitiesSince }

    /// Whether a peer is known to send and take the rest of a moving session before that is stored.
    func hasEarlyRests(_ name: String) -> Bool {
        (self.peers[name]?.outgoing.version).map { $0 >= LinkProtocol.copiesSince } ?? false
    }

    /// Add it to an expiry of this node to get the time that the peer uses.
    func expiryShift(to name: String) -> Int64 {
        guard let version = self.peers[name]?.outgoing.version, version < LinkProtocol.clocksSince else {
            return 0
        }
        return self.host.clocks.wallShift
    }
}

extension PeerClock {
    /// The difference in words: "2 d ahead", "90 s behind".
    package static func words(lead: Int64) -> String {
        let seconds = lead.magnitude / 1_000
        let amount =
            switch seconds {
            case 172_800...: "\(seconds / 86_400) d"
            case 7_200...: "\(seconds / 3_600) h"
            case 300...: "\(seconds / 60) min"
            default: "\(seconds) s"
            }
        return "\(amount) \(lead < 0 ? "behind" : "ahead")"
    }
}
