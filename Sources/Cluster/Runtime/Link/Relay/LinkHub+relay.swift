import DunlinClusterCore
import Logging
import NIOCore
import Support

/// Relaying for members that are alive and cannot reach each other. This node asks others to relay its links, and
/// relays theirs.
extension LinkHub {
    /// The members that can be asked to relay a link to the named peer, sorted by name. This node has a direct link to
    /// each of them.
    func relays(for name: String) -> [OutgoingLink] {
        self.peers.values.map(\.outgoing)
            .filter { $0.name != name && $0.phase == .up && $0.via == nil }
            .sorted { $0.name < $1.name }
    }

    /// A member is gone. Ends the links that it relays, and those that this node relays from or to it.
    func endRelaying(with name: String) {
        for peer in self.peers.values where peer.outgoing.via == name {
            peer.outgoing.fail(LinkError(.unresponsive, "relay node \(name) is unavailable"))
        }
        self.closeTunnels { $0.call.origin == name || $0.call.target == name }
    }

    /// A member asks this node to relay its link to another. The connection becomes a tunnel.
    func relay(_ call: RelayRequest, from channel: any Channel) {
        let decision = self.evaluate(call)
        guard decision == .accepted, let target = self.peers[call.target] else {
            channel.send(.relayResponse(decision))
            return channel.close(promise: nil)
        }
        // An initiator has only one link to each member, so it has abandoned any earlier one.
        self.closeTunnels { $0.call.origin == call.origin && $0.call.target == call.target }
        let tunnel = RelayTunnel(call: call, from: channel, hub: self)
        self.tunnels[ObjectIdentifier(tunnel)] = tunnel
        do {
            try tunnel.open(to: target.outgoing.address)
        } catch {
            self.logger.debug("cannot relay a link", metadata: ["error": "\(plainDescription(of: error))"])
            tunnel.close()
        }
    }

    private func evaluate(_ call: RelayRequest) -> RelayResponse {
        if self.isStopping { return .stopping }
        guard let origin = self.peers[call.origin], origin.epoch == call.originEpoch else { return .unknownMember }
        guard let target = self.peers[call.target], target.epoch == call.targetEpoch, target.outgoing.phase == .up,
            target.outgoing.via == nil
        else { return .noLink }
        return self.tunnels.count < self.configuration.tunnelsMax ? .accepted : .tooMany
    }

    func closeTunnels(where isUnwanted: (RelayTunnel) -> Bool) {
        for tunnel in self.tunnels.values where isUnwanted(tunnel) { tunnel.close() }
    }

    func onClosed(_ tunnel: RelayTunnel) {
        self.tunnels[ObjectIdentifier(tunnel)] = nil
    }
}
