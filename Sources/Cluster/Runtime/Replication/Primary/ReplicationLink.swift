import DequeModule
import DunlinClusterCore
import Logging
import NIOCore

/// The connection over which this node replicates to one replica node. It is reopened whenever it breaks, for as long
/// as that member is a replica node.
///
/// It is separate from the link for messages, so that neither can block the other, and is never relayed.
///
/// Owned by the link loop.
final class ReplicationLink: LinkInitiator {
    private enum Phase {
        case waiting
        case connecting
        case awaitingResponse
        case up
        case stopped
    }

    /// How much is sent in one turn of the event loop, and the pause between two turns. The pause is needed because the
    /// loop polls its sockets only when no task is ready.
    private static let turnBytes = 1 << 20
    private static let turnInterval = TimeAmount.microseconds(50)
    /// How often this node's clocks are sent again, because clocks drift.
    private static let clocksInterval = TimeAmount.minutes(1)

    let name: String
    private unowned let hub: LinkHub
    private weak let shell: ReplicationShell?
    private var phase = Phase.waiting
    private var connector = LinkConnector()
    private var keyChoice = LinkKeyChoice()
    /// The frames to send on the current connection.
    private var queue = Deque<ReplicationMessage>()
    private var isTurnScheduled = false
    private var clocksDue = NIODeadline.uptimeNanoseconds(0)

    // The current connection.
    private var epoch: UInt64 = 0
    private var credentials = LinkCredentials.none
    private var handler: OutgoingLinkHandler?
    private var channel: (any Channel)?
    private var output: LinkOutput?

    init(to name: String, hub: LinkHub, shell: ReplicationShell) {
        self.name = name
        self.hub = hub
        self.shell = shell
    }

    // MARK: Connecting

    func connect() {
        guard self.phase == .waiting else { return }
        guard let peer = self.hub.peers[self.name], self.hub.mayConnect(to: peer.outgoing.address) else {
            return self.onDown()
        }
        self.phase = .connecting
        let handler = OutgoingLinkHandler(link: self, via: nil)
        self.handler = handler
        self.epoch = peer.epoch
        self.credentials = self.hub.credentials
        let opening = self.credentials.opening(self.keyChoice)
        self.hub.open(to: peer.outgoing.address) {
            try LinkCredentials.protection(opening) + [handler]
        }.whenFailure { [weak self] _ in
            if let self, self.isPresent(handler) { self.onDown() }
        }
    }

    func onConnected(_ handler: OutgoingLinkHandler, channel: any Channel) {
        guard self.isPresent(handler), self.phase == .connecting else { return channel.close(promise: nil) }
        self.phase = .awaitingResponse
        self.channel = channel
        self.hub.sendHello(to: self.name, epoch: self.epoch, lane: LinkProtocol.replicationLane, stream: 0, on: channel)
        let timeout = self.hub.configuration.helloTimeout
        self.hub.loop.assumeIsolated().scheduleTask(in: timeout) { [weak self, weak handler] in
            guard let self, let handler, self.isPresent(handler), self.phase == .awaitingResponse else { return }
            self.fail(LinkError(.unresponsive, "no response to the hello frame"))
        }
    }

    func isPresent(_ handler: OutgoingLinkHandler) -> Bool { self.handler === handler }

    func onError(_ handler: OutgoingLinkHandler, _ error: any Error) {
        guard self.isPresent(handler), self.phase == .awaitingResponse else { return }
        if LinkHandshakeFailure.isUnknownKey(error), self.keyChoice.onUnknown(of: self.credentials.openings.count) {
            self.leaveConnection()
            return self.connect()
        }
        self.keyChoice.reset()
        // The link for messages logs the cause.
        self.onDown()
    }

    func onClosed(_ handler: OutgoingLinkHandler) {
        if self.isPresent(handler) { self.onDown() }
    }

    func fail(_ error: LinkError) {
        guard self.phase != .stopped else { return }
        self.hub.failureCounts.count(error.code)
        let isExpected = [.closedByPeer, .refused, .unresponsive].contains(error.code)
        self.hub.logger.log(
            level: isExpected ? .debug : .warning,
            "closing replication connection",
            metadata: ["peer": "\(self.name)", "reason": "\(error)"]
        )
        self.onDown()
    }

    /// The connection, or the attempt to make one, has ended.
    private func onDown() {
        guard self.phase != .stopped else { return }
        let wasUp = self.phase == .up
        self.leaveConnection()
        if wasUp { self.shell?.onDisconnected(self) }
        let instruction = self.connector.onDown(
            .other,
            wasConnected: wasUp,
            now: self.hub.loop.now,
            using: &self.hub.generator
        )
        self.hub.loop.assumeIsolated().scheduleTask(in: instruction.retryAfter) { [weak self] in self?.connect() }
    }

    private func leaveConnection() {
        let channel = self.channel
        self.phase = .waiting
        self.handler = nil
        self.channel = nil
        self.output = nil
        // The next connection retransmits whatever the replica lacks.
        self.queue.removeAll()
        channel?.close(promise: nil)
    }

    /// Closes the connection permanently.
    func stop() {
        guard self.phase != .stopped else { return }
        // An error can be ignored, because the replica node then only fails to learn why the connection was closed.
        try? self.output?.send(.close(.stopping))
        try? self.output?.flush()
        self.leaveConnection()
        self.phase = .stopped
    }

    // MARK: Receiving

    /// Does nothing, because `ReplicaSender` detects an unresponsive replica node.
    func onHeard() {}

    func onFrame(_ frame: LinkFrame) throws(LinkError) {
        switch (self.phase, frame) {
        case (.awaitingResponse, .helloResponse(let response)): try self.onResponse(response)
        case (.up, .replicated(let response)): try self.shell?.onResponse(response, from: self)
        case (_, .close(let reason)): throw LinkError(.closedByPeer, reason.explanation)
        case (_, .skipped): break
        default: throw LinkError(.unexpectedFrame, "frame type \(frame.type) from a replica node")
        }
    }

    private func onResponse(_ response: LinkHelloResponse) throws(LinkError) {
        guard response.decision == .accepted else {
            throw LinkError(response.decision.failure, response.decision.explanation)
        }
        guard let channel = self.channel else { return }
        let compressor = try self.hub.accept(response, of: self.name, epoch: self.epoch)
        self.output = LinkOutput(channel: channel, compressor: compressor)
        self.output?.offload(to: self.hub.workers, for: self)
        self.clocksDue = self.hub.loop.now
        self.phase = .up
        self.connector.onUp(isDirect: true, now: self.hub.loop.now)
        self.keyChoice.reset()
    }

    // MARK: Sending

    func send(_ message: ReplicationMessage) {
        guard self.phase == .up else { return }
        // A dismissal makes all earlier frames pointless.
        if message == .dismissal { self.queue.removeAll() }
        self.queue.append(message)
        self.drain()
    }

    func drain() {
        guard let output = self.output, !self.isTurnScheduled else { return }
        var remaining = Self.turnBytes
        do throws(LinkError) {
            if self.clocksDue <= self.hub.loop.now {
                self.clocksDue = self.hub.loop.now + Self.clocksInterval
                try output.send(.clocks(self.hub.host.clocks))
            }
            while remaining > 0, output.isWritable, let message = self.queue.popFirst() {
                remaining -= message.changes.readableBytes
                try output.send(.replication(message))
            }
            try output.flush()
        } catch {
            return self.fail(error)
        }
        guard remaining <= 0, !self.queue.isEmpty else { return }
        self.isTurnScheduled = true
        self.hub.loop.assumeIsolated().scheduleTask(in: Self.turnInterval) { [weak self] in
            guard let self else { return }
            self.isTurnScheduled = false
            self.drain()
        }
    }
}

@available(*, unavailable)
extension ReplicationLink: Sendable {}
