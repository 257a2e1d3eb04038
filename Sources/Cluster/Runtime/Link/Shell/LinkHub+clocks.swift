import DunlinClusterCore
import LocalBroker
import Logging
import Support

/// Conversions between nodes whose clocks differ.
extension LinkHub {
    /// A peer has sent its clocks.
    func onClocks(_ clocks: LinkClocks, of peer: LinkPeer) {
        peer.clock.onReported(clocks, own: self.host.clocks)
        guard peer.clock.isFarOff != peer.isClockReported, let lead = peer.clock.wallLead else { return }
        peer.isClockReported = peer.clock.isFarOff
        if peer.isClockReported {
            self.logger.warning(
                "clock skew between nodes; older retained messages may overwrite newer ones; synchronize the clocks",
                metadata: ["peer": "\(peer.name.nodeDisplayName)", "clock": "\(PeerClock.describe(lead: lead))"]
            )
        } else {
            self.logger.notice("clock skew between nodes resolved", metadata: ["peer": "\(peer.name.nodeDisplayName)"])
        }
    }

    /// The offset that converts a peer's expiry time to this node's clock.
    func expiryShift(from name: String) -> Int64 {
        self.peers[name]?.clock.shift ?? 0
    }
}

extension PeerClock {
    /// The difference in words: "2 d ahead", "90 s behind".
    package static func describe(lead: Int64) -> String {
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
