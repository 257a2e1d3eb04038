import DunlinClusterCore
import Logging
import NIOCore
import NIOPosix
import NIOSSL
import Support

/// If a member is alive but unreachable, another member relays the link to it until a direct connection succeeds.
///
/// The relayed link keeps its stream, its sequence numbers and its end-to-end encryption. Switching between it and a
/// direct link is therefore an ordinary reconnection, and duplicates nothing.
///
/// When a connection attempt fails or takes longer than `relayDelay`, this node tries up to three relays, one at a time
/// (`RelayChoice`). The next attempt continues after the last relay tried, and a relay that fails is replaced at once.
/// Direct attempts continue meanwhile, every 250 to 500 ms.
///
/// Relays also help to detect failures. If a peer's link closes and its port refuses connections, either the peer is
/// dead or a firewall is rejecting them. The peer is proven dead only if no relay reaches it within `deathCheckMax`.
extension OutgoingLink {
    /// A direct connection to the peer has failed.
    func onDirectFailure(_ ending: LinkConnector.Ending, _ reason: String) {
        self.dialing = nil
        self.directFailure = reason
        self.relayChoice.onDirectFailure()
        switch self.phase {
        case .stopped:
            break
        case .waiting, .connecting:
            self.onDown(ending, reason, wasConnected: false)
            self.callRelay()
        case .awaitingResponse, .up:
            // A relay carries the link meanwhile.
            let delay = LinkConnector.relayedRetry(using: &self.hub.generator)
            self.hub.loop.assumeIsolated().scheduleTask(in: delay) { [weak self] in self?.connect() }
        }
    }

    /// Asks relays too if the direct attempt is still pending after `relayDelay`. A successful connection is usually
    /// established at once.
    func callRelay(ifStill handler: OutgoingLinkHandler) {
        let delay = self.hub.configuration.relayDelay
        self.hub.loop.assumeIsolated().scheduleTask(in: delay) { [weak self, weak handler] in
            guard let self, let handler, self.dialing === handler else { return }
            self.directFailure = "connection timed out"
            self.relayChoice.onDirectFailure()
            self.callRelay()
        }
    }

    /// Handles evidence that the peer is dead. The death is certain if a different process has responded under the
    /// peer's name. If the peer's address only refuses connections, a firewall may be the cause, so relays are asked,
    /// and the peer is dead if no relay reaches it either.
    func onProofOfDeath(isCertain: Bool) {
        guard !isCertain else { return self.hub.confirmDead(name: self.name, epoch: self.epoch) }
        let deadline = self.hub.loop.assumeIsolated().scheduleTask(in: self.hub.configuration.deathCheckMax) {
            [weak self] in
            guard let self else { return }
            self.confirmDeath()
        }
        self.endDeathCheck()
        self.deathCheck = deadline
        self.relayChoice.onDirectFailure()
        self.callRelay()
        self.confirmDeathUnlessProbing()
    }

    private func confirmDeathUnlessProbing() {
        if self.relayCall == nil { self.confirmDeath() }
    }

    private func confirmDeath() {
        guard self.deathCheck != nil else { return }
        self.endDeathCheck()
        self.hub.confirmDead(name: self.name, epoch: self.epoch)
    }

    /// Ends the wait for relays, because the peer is alive or has been declared dead.
    func endDeathCheck() {
        self.deathCheck.take()?.cancel()
    }

    /// Asks the next member to relay the link, if there is one.
    func callRelay() {
        guard self.relayCall == nil, self.phase == .waiting || self.phase == .connecting else { return }
        let relays = self.hub.relays(for: self.name)
        guard let name = self.relayChoice.next(of: relays.map(\.name)),
            let relay = relays.first(where: { $0.name == name })
        else { return }
        let configuration = self.hub.configuration
        let call = RelayRequest(
            origin: configuration.name,
            originEpoch: configuration.epoch,
            target: self.name,
            targetEpoch: self.epoch
        )
        // Allow time for two connections, because the relay has to reach the peer before it responds.
        let timeout = configuration.connectTimeout + configuration.connectTimeout
        let initiator = RelayInitiator(relay: name, call: call, timeout: timeout, link: self)
        self.relayCall = initiator
        self.credentials = self.hub.credentials
        // Two layers of TLS: the outer one authenticates this node to the relay, and the inner one is end to end.
        let outer = self.credentials.openings.first { $0.name == relay.provenOpening } ?? self.opening
        let inner = self.opening
        let handler = OutgoingLinkHandler(link: self, via: name)
        self.hub.open(to: relay.address) {
            try LinkCredentials.protection(outer) + [initiator] + LinkCredentials.protection(inner) + [handler]
        }.whenFailure { [weak self] error in self?.onRelayFailed(initiator, Self.reason(error)) }
    }

    /// The relay has reached the peer, and the link begins.
    func onRelayReady(_ initiator: RelayInitiator) {
        guard self.relayCall === initiator else { return }
        self.relayCall = nil
        self.endDeathCheck()
    }

    func onRelayFailed(_ initiator: RelayInitiator, _ reason: String) {
        guard self.relayCall === initiator else { return }
        self.relayCall = nil
        self.hub.logger.debug(
            "relay node cannot relay the link",
            metadata: ["peer": "\(self.name.nodeDisplayName)", "relay": "\(initiator.relay)", "reason": "\(reason)"]
        )
        self.callRelay()
        self.confirmDeathUnlessProbing()
    }

    /// Whether messages are sent on the current connection.
    var isSending: Bool { self.phase == .up && self.replacement == nil }

    /// A connection is open. A direct one replaces a relayed one, and never the other way round.
    ///
    /// - Returns: whether the link begins on the new connection at once.
    func switchToDirect(for handler: OutgoingLinkHandler, _ channel: any Channel) -> Bool {
        if handler.via == nil {
            self.dialing = nil
            self.endDeathCheck()
        }
        switch self.phase {
        case .waiting, .connecting:
            return true
        case .awaitingResponse where self.via != nil && handler.via == nil:
            self.leaveConnection()
            return true
        case .up where self.via != nil && handler.via == nil && self.replacement == nil:
            self.beginChangeOver(to: handler, channel)
            return false
        case .awaitingResponse, .up, .stopped:
            channel.close(promise: nil)
            return false
        }
    }

    /// Sends a `close` frame on the relayed connection and waits until the peer closes it. By then the peer has
    /// processed everything in flight, so no QoS 0 message is lost.
    private func beginChangeOver(to handler: OutgoingLinkHandler, _ channel: any Channel) {
        self.drain()
        guard self.phase == .up else { return channel.close(promise: nil) }
        self.replacement = (handler, channel)
        // If this cannot be sent, the relayed connection has ended already.
        try? self.feed?.send(.close(.superseded))
        self.hub.loop.assumeIsolated().scheduleTask(in: self.hub.configuration.changeOverMax) { [weak self] in
            guard let self, self.replacement?.handler === handler else { return }
            self.changeOver()
        }
    }

    /// The relayed connection has ended, and the link continues on the direct one.
    func changeOver() {
        guard let (handler, channel) = self.replacement.take() else { return }
        self.leaveConnection()
        if channel.isActive {
            self.onConnected(handler, channel: channel)
        } else {
            self.onDown(.other, "the connection was closed", wasConnected: false)
        }
    }
}
