import DunlinClusterCore
import LocalBroker
import Logging
import NIOCore
import Support

/// The initiator's end of a link: connects to the peer for as long as the member is alive, and sends it everything that
/// this node has for it.
///
/// Owned by the link loop. It carries out the decisions of `LinkConnector`, `LinkSender`, `FlushPolicy` and `OwnTable`.
package final class OutgoingLink: LinkInitiator {
    enum Phase {
        case waiting
        case connecting
        case awaitingResponse
        case up
        case stopped
    }

    let name: String
    let epoch: UInt64
    let address: SocketAddress
    unowned let hub: LinkHub
    /// Where the broker collects messages for the peer.
    let outlet: PeerOutlet
    /// For a promoted replica, the primary whose place it has taken.
    var primary: NodeID?

    var phase = Phase.waiting
    var sender: LinkSender
    let takenBefore: UInt64
    private var connector = LinkConnector()
    var keyChoice = LinkKeyChoice()
    /// The credentials with which the current connection was opened.
    var credentials = LinkCredentials.none
    var flushing: FlushPolicy
    var isFlushTimerArmed = false
    var wasCongested = false
    private var isStopping = false
    /// The direct connection that is being opened, also while a relay carries the link.
    var dialing: OutgoingLinkHandler?
    /// The direct connection that takes over as soon as the relayed one has closed gracefully.
    var replacement: (handler: OutgoingLinkHandler, channel: any Channel)?
    /// The pending request to a member to relay the link.
    var relayCall: RelayInitiator?
    var relayChoice = RelayChoice()
    /// Set while the peer appears to be dead and a relay is trying to reach it. The task ends that wait.
    var deathCheck: Scheduled<Void>?
    /// Why the last direct attempt failed.
    var directFailure: String?
    /// The name of the credentials with which the last direct link was accepted.
    private(set) var provenOpening: String?
    private var lastRefusal: LinkHelloResponse.Decision?
    /// The observer was told that the link is open.
    private var isAnnounced = false
    /// Since when the link has been up or down.
    private(set) var changedAt: NIODeadline
    /// Why the link is down; `nil` if it is up, or the first attempt has not finished.
    var failure: String?
    /// The number of failed handshakes since the link was last up.
    var failedHandshakes: Int = 0

    // The current connection.
    /// The member that relays the connection; nil if the connection is direct or there is none.
    private(set) var via: String?
    private(set) var channel: (any Channel)?
    private var handler: OutgoingLinkHandler?
    private(set) var feed: LinkFeed?
    private(set) var lastHeard: NIODeadline
    /// When the peer last confirmed messages or a heartbeat.
    private(set) var lastAcknowledged: NIODeadline?
    var isDrainScheduled = false
    /// The last change of this node's table that the peer says it has.
    private(set) var tableAcknowledged: UInt64 = 0

    private(set) var connects: UInt64 = 0
    private(set) var snapshotsSent: UInt64 = 0
    private(set) var retainedSent: UInt64 = 0
    private(set) var bytesRaw: UInt64 = 0
    private(set) var bytesSent: UInt64 = 0

    /// - Parameters:
    ///   - sender: holds the unacknowledged messages of earlier links, including those from before a restart of the
    ///     peer.
    ///   - takenBefore: the value of `sender.taken` when the outlet was created. Subtracting it converts the sender's
    ///     message counts to positions in the outlet.
    init(
        name: String,
        epoch: UInt64,
        address: SocketAddress,
        outlet: PeerOutlet,
        sender: LinkSender,
        takenBefore: UInt64,
        hub: LinkHub
    ) {
        self.name = name
        self.epoch = epoch
        self.address = address
        self.outlet = outlet
        self.hub = hub
        let configuration = hub.configuration
        self.sender = sender
        self.takenBefore = takenBefore
        self.changedAt = hub.loop.now
        self.lastHeard = self.changedAt
        self.flushing = FlushPolicy(messages: configuration.flushMessages, delay: configuration.flushDelay)
        outlet.onPending = { [weak self] in self?.onPending() }
    }

    // MARK: Connecting

    func onConnected(_ handler: OutgoingLinkHandler, channel: any Channel) {
        guard self.switchToDirect(for: handler, channel) else { return }
        self.phase = .awaitingResponse
        self.handler = handler
        self.via = handler.via
        self.channel = channel
        self.lastHeard = self.hub.loop.now
        let stream = self.sender.stream
        self.hub.sendHello(to: self.name, epoch: self.epoch, stream: stream, via: handler.via, on: channel)
        let timeout = self.hub.configuration.helloTimeout
        channel.eventLoop.assumeIsolated().scheduleTask(in: timeout) { [weak self, weak handler] in
            guard let self, let handler, self.handler === handler, self.phase == .awaitingResponse else { return }
            self.fail(LinkError(.unresponsive, "no response to the hello frame"))
        }
    }

    func isPresent(_ handler: OutgoingLinkHandler) -> Bool { self.handler === handler }

    func onClosed(_ handler: OutgoingLinkHandler) {
        guard self.handler === handler else { return }
        if self.phase == .awaitingResponse, !self.isStopping { self.onNoResponse() }
        self.onDown(.other, "the connection was closed", wasConnected: self.phase == .up)
    }

    /// The connection, or the attempt to make one, has ended.
    func onDown(_ ending: LinkConnector.Ending, _ reason: String, wasConnected: Bool) {
        guard self.phase != .stopped, self.replacement == nil else { return self.changeOver() }
        self.failure = reason
        let wasRelayed = self.via != nil
        self.leaveConnection()
        if self.dialing != nil { self.phase = .connecting }
        let instruction = self.connector.onDown(
            ending,
            wasConnected: wasConnected,
            now: self.hub.loop.now,
            using: &self.hub.generator
        )
        if instruction.isProofOfDeath { self.onProofOfDeath(isCertain: ending == .restarted) }
        if self.isStopping { return self.stopNow() }
        self.hub.enforceDeath(on: self.name)
        // The member may just have been declared dead.
        guard self.phase != .stopped else { return }
        self.hub.loop.assumeIsolated().scheduleTask(in: instruction.retryAfter) { [weak self] in self?.connect() }
        if wasConnected, wasRelayed { self.callRelay() }
    }

    /// Closes the current connection, if there is one.
    func leaveConnection() {
        let channel = self.channel
        let wasUp = self.phase == .up
        if wasUp {
            self.changedAt = self.hub.loop.now
            self.sender.onDisconnected()
            self.hub.host.setLinked(self.outlet, false)
        }
        self.forgetConnection()
        if wasUp { self.log("link lost") }
        self.phase = .waiting
        channel?.close(promise: nil)
        if self.isAnnounced {
            self.isAnnounced = false
            self.hub.observer?.linkChanged(peer: self.name, isUp: false)
        }
        self.hub.subscriptionBarrier.review()
    }

    func forgetConnection() {
        if let feed = self.feed {
            self.bytesRaw += feed.bytesRaw
            self.bytesSent += feed.bytesSent
            self.snapshotsSent += feed.snapshotsSent
            self.retainedSent += feed.retainedSent
        }
        self.handler = nil
        self.channel = nil
        self.feed = nil
        self.via = nil
    }

    func fail(_ error: LinkError) {
        guard self.channel != nil else { return }
        self.hub.failureCounts.count(error.code)
        let level: Logger.Level = [.closedByPeer, .refused, .version].contains(error.code) ? .info : .warning
        // A refused link is retried several times a second, for as long as the member is alive.
        let isRepeatedRefusal = error.code == .refused && self.failure == "\(error)"
        self.hub.logger.log(
            level: isRepeatedRefusal ? .debug : level,
            "closing link",
            metadata: ["peer": "\(self.name.nodeDisplayName)", "reason": "\(error)"]
        )
        let wasUp = self.phase == .up
        if error.code == .sequence { self.sender.restart(stream: self.hub.nextStream()) }
        let hasRestarted = self.lastRefusal == .wrongTarget && error.code == .refused
        let ending: LinkConnector.Ending =
            hasRestarted ? .restarted : error.code == .closedByPeer ? .peerStopping : .other
        self.onDown(ending, "\(error)", wasConnected: wasUp)
    }

    // MARK: Receiving

    func onHeard() {
        self.lastHeard = self.hub.loop.now
    }

    /// Whether the link is open and the peer has responded to the last heartbeat, or is about to.
    var isResponsive: Bool { self.phase == .up && !self.hasMissedHeartbeat }

    /// Whether the link has been up, and has since been unresponsive or down for longer than a heartbeat interval.
    var hasMissedHeartbeat: Bool {
        let interval: TimeAmount = self.hub.configuration.heartbeatInterval
        let idle: TimeAmount = self.hub.loop.now - (self.phase == .up ? self.lastHeard : self.changedAt)
        return self.connects > 0 && idle > interval + .nanoseconds(interval.nanoseconds / 4)
    }

    func onFrame(_ frame: LinkFrame) throws(LinkError) {
        switch (self.phase, frame) {
        case (.awaitingResponse, .helloResponse(let response)):
            try self.onResponse(response)
        case (.up, .acknowledgement(let sequence, let tableSequence)):
            try self.sender.onAcknowledged(sequence)
            self.tableAcknowledged = tableSequence
            self.lastAcknowledged = self.lastHeard
            self.hub.subscriptionBarrier.review()
            self.reportProgress()
            if self.isStopping { self.stopIfDone() }
        case (.up, .held(let sequence)):
            self.sender.onHeld(sequence)
            self.reportProgress()
        case (.up, .written(let sequence)):
            self.outlet.onWritten(max(self.sender.taken(through: sequence), self.takenBefore) - self.takenBefore)
        case (.up, .snapshotRequest):
            self.feed?.startSnapshot(of: self.hub.ownTable)
            self.drain()
        case (.up, .retainedRequest(let digests)):
            self.feed?.startRetained(digests: digests, omitting: self.hub.retainedFetcher.arrivingBuckets)
            self.drain()
        case (.up, .checkReport(let part)):
            try self.hub.requestHandler?.onReport(part, from: self)
        case (.up, .response(let number, let isLast, let part)):
            try self.hub.requestHandler?.onResponse(part, isLast: isLast, to: number, from: self.name)
        case (_, .close(let reason)):
            throw LinkError(.closedByPeer, reason.explanation)
        case (_, .skipped):
            break
        default:
            throw LinkError(.unexpectedFrame, "frame type \(frame.type) from the acceptor")
        }
    }

    private func onResponse(_ response: LinkHelloResponse) throws(LinkError) {
        guard response.decision == .accepted else { throw self.refusal(response) }
        guard let channel = self.channel else { return }
        let compressor = try self.hub.accept(response, of: self.name, epoch: self.epoch)
        let next = try self.sender.onConnected(peerSequence: response.sequence)
        let recordMax = Int(response.frameBytesMax) - LinkProtocol.frameOverheadBytes
        self.sender.limits.recordBytesMax = max(1_024, min(self.hub.configuration.sender.recordBytesMax, recordMax))
        self.phase = .up
        self.changedAt = self.hub.loop.now
        self.failure = nil
        self.failedHandshakes = 0
        self.connects += 1
        self.lastRefusal = nil
        self.connector.onUp(isDirect: self.via == nil, now: self.changedAt)
        let protection = self.opening?.name ?? "none"
        if self.via == nil { self.provenOpening = self.opening?.name } else { self.relayChoice.onUp() }
        self.keyChoice.reset()
        self.hub.host.setLinked(self.outlet, true)
        let output: LinkOutput = LinkOutput(channel: channel, compressor: compressor)
        output.offload(to: self.hub.workers, for: self)
        let feed = LinkFeed(
            output: output,
            isEncrypted: self.opening != nil,
            host: self.hub.host,
            tableSequence: response.tableSequence,
            connections: ConnectionAnnouncer(
                hub: self.hub,
                peer: self.name,
                output: output,
                serial: response.connectionSerial,
                recordBytesMax: self.sender.limits.recordBytesMax
            ),
            recordBytesMax: self.sender.limits.recordBytesMax
        )
        // Any callback may send messages once `self.feed` is set, and the peer accepts none before the position frame.
        try output.send(.position(nextSequence: next))
        try feed.sendClocks()
        self.feed = feed
        self.hub.lifecycle?.onLinkUp(self.name)
        self.tableAcknowledged = response.tableSequence
        var metadata: Logger.Metadata = [
            "peer": "\(self.name.nodeDisplayName)", "compression": "\(response.compression)",
            "protection": "\(protection)",
        ]
        if let via = self.via { metadata["via"] = "\(via)" }
        self.hub.logger.info("link up", metadata: metadata)
        self.collect()
        self.drain()
        self.onHeartbeat(now: self.hub.loop.now)
        self.hub.onProgress()
        // Sending may just have shown that the link is broken again.
        guard self.phase == .up else { return }
        self.isAnnounced = true
        self.hub.observer?.linkChanged(peer: self.name, isUp: true)
        self.hub.lifecycle?.linkAnnounced(self.name)
        self.hub.requestHandler?.onLinkUp(self.name)
        // Replica nodes are chosen among all members, including those that gossip has yet to report.
        if self.hub.knowsAllMembers { self.hub.lifecycle?.onConnected() }
    }

    private func refusal(_ response: LinkHelloResponse) -> LinkError {
        self.lastRefusal = response.decision
        if response.decision == .retiredData { self.hub.admission?.onOwnDataRetired() }
        // Only the same name with another epoch proves that the peer has restarted and the expected process is dead.
        if response.decision == .wrongTarget, response.name != self.name || response.epoch == self.epoch {
            self.lastRefusal = nil
        }
        if response.decision == .wrongStream { self.sender.restart(stream: self.hub.nextStream()) }
        return LinkError(response.decision.failure, response.decision.explanation)
    }

    // MARK: Ending

    /// Sends the queued messages, waits for their acknowledgement and closes the link gracefully.
    func stopGracefully() {
        self.isStopping = true
        self.collect()
        // A batch of claims is not acknowledged promptly, so append an empty control message, which is.
        if self.sender.outstandingMessages < self.sender.messages {
            self.sender.enqueue(control: RecordBatch.voidControl)
        }
        self.drain()
        self.stopIfDone()
    }

    private func stopIfDone() {
        if self.phase != .up || self.sender.outstandingMessages == 0 { self.stopNow() }
    }

    /// Ends the link permanently.
    ///
    /// - Returns: the sender, with everything that the peer has not acknowledged, in case the peer returns.
    func stopAndKeep() -> LinkSender {
        self.gatherDeferred()
        self.collect()
        self.end()
        self.sender.onPeerAbsent()
        return self.sender
    }

    /// Ends the link permanently, and drops the unacknowledged messages unless the outbox keeps them.
    func stopNow() {
        self.gatherDeferred()
        if self.outlet.backing == nil { self.report(lost: self.sender.onPeerLost()) }
        self.end()
    }

    private func end() {
        guard self.phase != .stopped else { return }
        let channel = self.channel
        self.replacement.take()?.channel.close(promise: nil)
        self.endDeathCheck()
        if self.phase == .up {
            // An error can be ignored, because the peer then only fails to learn why the link was closed.
            try? self.feed?.send(.close(.stopping))
        }
        self.forgetConnection()
        self.log("link closed")
        self.phase = .stopped
        channel?.close(promise: nil)
        self.hub.onOutgoingStopped(self)
    }
}

@available(*, unavailable)
extension OutgoingLink: Sendable {}
