import DunlinClusterCore
import LocalBroker
import Logging
package import NIOCore
import Support

/// The acceptor's end of a link: responds to the hello, and then processes and acknowledges frames.
///
/// Owned by the link loop. It decompresses and handles a bounded amount in each turn, and does not read from the socket
/// again until all received input is done.
package final class IncomingLink: ChannelDuplexHandler, RemovableChannelHandler {
    package typealias InboundIn = ByteBuffer
    package typealias OutboundIn = ByteBuffer
    package typealias OutboundOut = ByteBuffer

    unowned let hub: LinkHub
    let number: UInt64
    private let source: HandshakeLimit.Source
    private var peer: LinkPeer?
    /// The primary, if this is a replication connection.
    private var primary: String?
    /// The member that relays the link; nil for a direct one.
    private(set) var via: String?
    /// Whether the last heartbeat on this connection confirmed the replica of the peer's table.
    private(set) var isTableCurrent: Bool = false
    private(set) var input: LinkInput = LinkInput()
    private var writeReporter: WriteReporter?
    private var hasPendingInput = false
    private var isProcessingInput: Bool = false
    private var isReadHeld = false
    private var acknowledging = FlushPolicy(messages: 256, delay: .milliseconds(2))
    private var unacknowledged = 0
    /// The number of the peer's administrative requests that are being handled.
    var openRequests = 0
    private var isTimerArmed = false
    private var isAcknowledgementQueued: Bool = false
    private var isClosed = false
    private var lastHeard: NIODeadline
    private var lastResponded: NIODeadline
    private var context: ChannelHandlerContext?

    init(hub: LinkHub, number: UInt64, source: HandshakeLimit.Source) {
        self.hub = hub
        self.number = number
        self.source = source
        self.lastHeard = hub.loop.now
        self.lastResponded = self.lastHeard
    }

    // MARK: Channel events

    package func handlerAdded(context: ChannelHandlerContext) {
        self.context = context
        context.eventLoop.assumeIsolated().scheduleTask(in: self.hub.configuration.helloTimeout) { [weak self] in
            guard let self, !self.isIdentified else { return }
            self.fail(LinkError(.unresponsive, "no hello frame received"))
        }
    }

    package func handlerRemoved(context: ChannelHandlerContext) {
        self.onClosed()
        self.context = nil
    }

    package func channelInactive(context: ChannelHandlerContext) {
        // Process all received frames, because a peer that stops does not retransmit its last messages.
        self.input.stopOffloading()
        // A failed write closes the channel synchronously, possibly while a frame is being handled.
        if self.input.hasJobs, !self.isProcessingInput { self.work() }
        while self.hasPendingInput { self.processPendingInput() }
        self.onClosed()
        context.fireChannelInactive()
    }

    package func errorCaught(context: ChannelHandlerContext, error: any Error) {
        if !self.isIdentified,
            let explanation = LinkHandshakeFailure.describe(ofAcceptor: error, self.hub.credentials.kind)
        {
            return self.fail(LinkError(.handshake, explanation))
        }
        self.hub.logger.debug("incoming link failed", metadata: ["error": "\(plainDescription(of: error))"])
        context.close(promise: nil)
    }

    /// The initiator began without the TLS handshake that this node requires. The connection is already closed.
    func onUnprotected(_ opening: LinkPreamble) {
        self.fail(LinkError(.handshake, LinkHandshakeFailure.describe(of: opening, self.hub.credentials.kind)))
    }

    package func read(context: ChannelHandlerContext) {
        if self.hasPendingInput || self.isHeld || self.input.isFull { self.isReadHeld = true } else { context.read() }
    }

    package func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        // TLS may still deliver bytes after the link is closed.
        guard !self.isClosed else { return }
        let bytes = self.unwrapInboundIn(data)
        self.lastHeard = self.hub.loop.now
        if let peer = self.peer { peer.statistics.bytesReceived += UInt64(bytes.readableBytes) }
        self.input.receive(bytes)
        self.work()
    }

    package func channelReadComplete(context: ChannelHandlerContext) {
        self.acknowledgeIfDue()
        context.fireChannelReadComplete()
    }

    // MARK: Receiving

    /// Whether the initiator has been identified as a member.
    private var isIdentified: Bool { self.peer != nil || self.primary != nil }

    /// Whether the peer's messages are paused. Its bytes still count as a sign of life, and are acknowledged.
    private var isHeld: Bool { self.peer.map { self.hub.held.contains($0.name) } ?? false }

    /// Whether frames are being read, and some have arrived within a heartbeat interval.
    var isResponsive: Bool {
        !self.isHeld && self.hub.loop.now - self.lastHeard <= self.hub.configuration.heartbeatInterval
    }

    /// Processes the frames that have been waiting.
    func resume() {
        self.work()
        if !self.hasPendingInput { self.acknowledgeIfDue() }
    }

    private func work() {
        guard !self.isClosed, !self.hasPendingInput, !self.isHeld else { return }
        do throws(LinkError) {
            self.hasPendingInput = try self.processInput()
        } catch {
            return self.fail(error)
        }
        self.hub.onProgress()
        if self.hasPendingInput {
            let bound = NIOLoopBound(self, eventLoop: self.hub.loop)
            self.hub.scheduler.schedule(for: self) { bound.value.processPendingInput() }
        } else if self.isReadHeld, !self.isHeld, !self.input.isFull {
            self.isReadHeld = false
            self.context?.read()
        }
    }

    private func processPendingInput() {
        self.hasPendingInput = false
        self.work()
        if !self.hasPendingInput { self.acknowledgeIfDue() }
    }

    /// - Returns: whether some input is left for the next turn.
    private func processInput() throws(LinkError) -> Bool {
        self.isProcessingInput = true
        defer { self.isProcessingInput = false }
        var budget = IntakeBudget()
        // Process the frames left over from the last turn first, so that they do not accumulate.
        if self.isIdentified, try !self.takeFrames(&budget) { return !self.isClosed && !self.isHeld }
        while !self.isClosed {
            let before = self.input.decoder.buffer.readableBytes
            let hasMore: Bool = try self.input.advance()
            let made = self.input.decoder.buffer.readableBytes - before
            self.peer?.statistics.bytesReceivedRaw += UInt64(made)
            if !self.isIdentified, try !self.input.decoder.canBeHello() {
                guard LinkPreamble.classify(self.input.decoder.buffer) == .handshake else {
                    throw LinkError(.notALink, "the connection did not start with a hello frame")
                }
                throw LinkError(.handshake, LinkHandshakeFailure.describe(of: .handshake, .none))
            }
            guard try self.takeFrames(&budget) else { return !self.isClosed && !self.isHeld }
            guard hasMore else { return false }
            budget.spend(decompressedBytes: made)
            if budget.isSpent { return true }
        }
        return false
    }

    /// - Returns: false if the turn is over, or the link is closed or held.
    private func takeFrames(_ budget: inout IntakeBudget) throws(LinkError) -> Bool {
        while let frame = try self.input.nextFrame() {
            try self.onFrame(frame)
            budget.spend(on: frame)
            if self.isClosed || self.isHeld || budget.isSpent { return false }
        }
        self.input.decoder.reclaim()
        return true
    }

    private func onFrame(_ frame: LinkFrame) throws(LinkError) {
        guard let peer = self.peer else {
            if let primary = self.primary { return try self.onReplicationFrame(frame, from: primary) }
            if case .relay(let call) = frame { return try self.onRelayCall(call) }
            guard case .hello(let hello) = frame else {
                throw LinkError(.notALink, "the first frame is not a hello frame")
            }
            return try self.onHello(hello)
        }
        switch frame {
        case .publish(let batch):
            switch try peer.receiver.onBatch(sequenced: batch.sequenced) {
            case .take: self.publishSequenced(batch, from: peer)
            case .drop:
                self.unacknowledged += batch.sequenced
                peer.statistics.duplicatesDropped += UInt64(batch.sequenced)
            }
        case .publishOnce(let batch):
            self.publish(batch, from: peer, position: nil) {}
            // Acknowledge QoS 0 messages regularly too. If this node fails, the time of its last acknowledgement
            // determines where the failover replay for its clients begins.
            if self.hub.lastContacts != nil, self.lastHeard - self.lastResponded > .milliseconds(20) {
                self.unacknowledged += 1
            }
        case .control(let body):
            try self.onControl(body, from: peer)
        case .position(let next):
            try peer.receiver.onPosition(nextSequence: next)
        case .tableDelta(let first, let changes):
            self.unacknowledged += changes.count
            self.carryOut(try peer.table.onDelta(firstSequence: first, changes), for: peer)
        case .snapshotBegin(let sequence, let count):
            try peer.table.onSnapshotBegin(sequence: sequence, count: count)
        case .snapshotEntries(let entries):
            try peer.table.onSnapshotEntries(entries)
        case .snapshotEnd(let digest):
            self.unacknowledged += 1
            self.carryOut(try peer.table.onSnapshotEnd(digest: digest), for: peer)
        case .retainedRecords(let batch, let isLast):
            peer.statistics.retainedReceived += UInt64(batch.count)
            self.hub.host.applyRetained(self.timed(batch, from: peer), from: peer.name)
            if isLast { peer.retainedSync.onLastRecords() }
            self.hub.retainedFetcher.onRecords(on: self, isLast: isLast)
        case .heartbeat(let beat):
            try self.onHeartbeat(beat, from: peer)
        case .clocks(let clocks):
            self.hub.onClocks(clocks, of: peer)
        case .connections(let page):
            self.hub.host.noteConnections(page.connections, source: peer.connections.onPage(page))
        case .backpressure(let filters):
            self.hub.host.setPressure(filters, of: peer.outlet)
        case .completedJobs(let jobs):
            self.hub.host.noteCompletedJobs(jobs)
        case .writeRequest:
            self.hub.host.noteWriteRequest()
        case .waitingPublisher:
            self.hub.host.noteWaitingPublisher(now: self.hub.loop.now)
        case .verifiedPasswords(let digests):
            if self.hub.credentials.isProtected { self.hub.host.noteVerifiedPasswords(digests) }
        case .retiredDirectories(let directories):
            self.hub.admission?.onRetired(directories)
        case .outbox(let report):
            self.hub.lifecycle?.onReport(report, from: peer)
        case .membership(let message):
            self.hub.lifecycle?.onMembership(message, from: peer)
        case .checkRequest(let request):
            for part in self.hub.requestHandler?.report(for: request).parts ?? [] { self.send(.checkReport(part)) }
        case .request(let number, let request):
            self.hub.requestHandler?.onRequest(request, number, on: self)
        case .close(let reason):
            throw LinkError(.closedByPeer, reason.explanation)
        case .skipped:
            break
        case .hello, .helloResponse, .acknowledgement, .snapshotRequest, .retainedRequest, .checkReport, .response,
            .relay,
            .relayResponse, .replication, .replicated, .held, .written:
            throw LinkError(.unexpectedFrame, "frame type \(frame.type) from the initiator")
        }
    }

    private func onControl(_ body: ByteBuffer, from peer: LinkPeer) throws(LinkError) {
        // Nothing waits for the acknowledgement of claims and their responses, so it is left to the next heartbeat.
        if !RecordBatch(control: body).isClaimBatch { self.unacknowledged += 1 }
        switch try peer.receiver.onBatch(sequenced: 1) {
        case .take:
            guard body != RecordBatch.voidControl else { return }
            try self.hub.observer?.onControl(body, from: peer.name)
        case .drop: peer.statistics.duplicatesDropped += 1
        }
    }

    /// Publishes a numbered batch. Messages that must be stored are acknowledged only after the write, because the peer
    /// discards acknowledged messages.
    private func publishSequenced(_ batch: RecordBatch, from peer: LinkPeer) {
        let first = peer.receiver.highest + 1 - UInt64(batch.sequenced)
        let position = PeerPosition(
            name: peer.name,
            epoch: peer.epoch,
            stream: peer.receiver.stream,
            sequence: peer.receiver.highest
        )
        let areStored = self.publish(batch, from: peer, position: position) { [weak hub] in
            hub?.onStored(first: first, position)
        }
        if !areStored {
            peer.receiver.onStoring(first: first)
            if !self.hub.reportsHeld { self.writeReporter?.onStoring(batch) }
        }
        // An acknowledgement that reports no progress would only delay the next one.
        if areStored || self.hub.reportsHeld { self.unacknowledged += batch.sequenced }
    }

    @discardableResult
    private func publish(
        _ batch: RecordBatch,
        from peer: LinkPeer,
        position: PeerPosition?,
        stored: @escaping () -> Void
    ) -> Bool {
        peer.statistics.messagesReceived += UInt64(batch.count)
        let timed = self.timed(batch, from: peer)
        let routed: RoutedBatch? = self.input.matcher?.routed
        return self.hub.host.publish(timed, from: peer.outlet, routed: routed, position: position, stored: stored)
    }

    /// Returns the batch with its expiry times converted to this node's clock.
    private func timed(_ batch: RecordBatch, from peer: LinkPeer) -> RecordBatch {
        let shift = peer.clock.shift
        guard shift != 0 else { return batch }
        var batch = batch
        MessageRecord.shiftExpiry(in: &batch.records, by: shift)
        return batch
    }

    /// A write has completed, so more can be acknowledged.
    func onStored(count: Int) {
        self.unacknowledged += count
        // Queue the acknowledgement, because one write completes many batches. Acknowledging the first batch at once
        // would make the others wait for a timer.
        guard !exchange(&self.isAcknowledgementQueued, with: true) else { return }
        self.context?.eventLoop.assumeIsolated().execute { [weak self] in
            guard let self else { return }
            self.isAcknowledgementQueued = false
            self.acknowledgeIfDue(now: self.context?.eventLoop.now)
        }
    }

    private func onHello(_ hello: LinkHello) throws(LinkError) {
        guard !self.input.hasUnreadBytes else {
            throw LinkError(.unexpectedFrame, "the initiator sent data before the handshake completed")
        }
        let (response, peer) = self.hub.admit(hello, link: self)
        self.send(.helloResponse(response))
        guard let peer else {
            throw LinkError(
                response.decision.failure,
                "\(hello.origin.nodeDisplayName): \(response.decision.explanation)"
            )
        }
        if hello.lane == LinkProtocol.messageLane { self.peer = peer } else { self.primary = peer.name }
        self.via = hello.via
        self.hub.onIdentified(self.source)
        self.input.decoder.frameBytesMax = self.hub.configuration.frameBytesMax
        self.writeReporter = self.peer.map { WriteReporter(link: self, peer: $0) }
        try self.setUpInput(isCompressed: response.compression == .zstd)
        guard let primary = self.primary else { return }
        self.hub.replicationReceiver?.onConnected(self, from: primary, epoch: hello.originEpoch)
        self.hub.lifecycle?.onConnected()
    }

    private func setUpInput(isCompressed: Bool) throws(LinkError) {
        let onReady: () -> Void = { [weak self] in self?.resume() }
        if isCompressed {
            try self.input.startDecompressing(workers: self.hub.workers, onReady: onReady)
        }
        guard let peer = self.peer, let workers = self.hub.workers else { return }
        let shift: () -> Int64 = { peer.clock.shift }
        self.input.matcher = ParallelMatcher(workers: workers, expiryShift: shift, onReady: onReady)
    }

    /// Replication frames have no sequence numbers. The `ReplicationLaneReceiver` confirms them.
    private func onReplicationFrame(_ frame: LinkFrame, from primary: String) throws(LinkError) {
        switch frame {
        case .replication(let replication):
            try self.hub.replicationReceiver?.onReplication(replication, from: primary, by: self)
        case .clocks(let clocks): self.hub.replicationReceiver?.onClocks(clocks, own: self.hub.host.clocks, of: primary)
        case .close(let reason): throw LinkError(.closedByPeer, reason.explanation)
        case .skipped: break
        default: throw LinkError(.unexpectedFrame, "frame type \(frame.type) on a replication connection")
        }
    }

    /// The initiator wants this node to relay its link to another member. The connection becomes a tunnel.
    private func onRelayCall(_ call: RelayRequest) throws(LinkError) {
        guard !self.input.hasUnreadBytes, let context = self.context else {
            throw LinkError(.unexpectedFrame, "the initiator sent data before the handshake completed")
        }
        self.onClosed()
        self.hub.relay(call, from: context.channel)
        context.pipeline.syncOperations.removeHandler(context: context, promise: nil)
    }

    private func onHeartbeat(_ beat: LinkHeartbeat, from peer: LinkPeer) throws(LinkError) {
        try peer.receiver.onHeartbeat(sequence: beat.sequence)
        self.carryOut(peer.table.onHeartbeat(sequence: beat.tableSequence, digest: beat.tableDigest), for: peer)
        if !peer.oldRoutes.isEmpty, peer.table.isComplete, self.hub.routePolicy?.keepsOldRoutes(of: peer) != true {
            self.replaceRoutes(peer.table.all, of: peer)
        }
        self.isTableCurrent = peer.table.isComplete
        if !peer.departedShares.isEmpty, !self.keepsDepartedShares(of: peer) {
            self.hub.host.applyRoutes(peer.departedShares.release(), of: peer.outlet)
        }
        let own = self.hub.host.retainedDigests().reduce(0, ^)
        let isSending: Bool = peer.outgoing.feed?.isSendingRetained == true
        let differs = peer.retainedSync.onHeartbeat(
            peerDigest: beat.retainedDigest,
            ownDigest: own,
            isSending: isSending
        )
        self.hub.retainedFetcher.onHeartbeat(on: self, differs: differs)
        // Acknowledge every heartbeat, even if nothing is new, so that the initiator knows that this node is alive.
        self.acknowledge()
    }

    // MARK: Acknowledging

    private func acknowledgeIfDue(now: NIODeadline? = nil) {
        guard self.peer != nil, !self.isClosed else { return }
        switch self.acknowledging.decide(pending: self.unacknowledged, now: now ?? self.lastHeard) {
        case .nothing:
            break
        case .now:
            self.acknowledge()
        case .at(let deadline):
            guard !self.isTimerArmed else { return }
            self.isTimerArmed = true
            self.context?.eventLoop.assumeIsolated().scheduleTask(deadline: deadline) { [weak self] in
                guard let self else { return }
                self.isTimerArmed = false
                if self.unacknowledged > 0 { self.acknowledge() }
            }
        }
    }

    private func acknowledge() {
        guard let peer = self.peer, !self.isClosed else { return }
        self.unacknowledged = 0
        let now = self.hub.loop.now
        self.acknowledging.onFlushed(at: now)
        self.lastResponded = now
        if self.hub.reportsHeld, peer.receiver.held > peer.receiver.acknowledgeable {
            self.send(.held(sequence: peer.receiver.held), flushes: false)
        }
        self.send(.acknowledgement(sequence: peer.receiver.acknowledgeable, tableSequence: peer.storedTableSequence))
    }

    func send(_ frame: LinkFrame, flushes: Bool = true) {
        guard let context = self.context else { return }
        var buffer = context.channel.allocator.buffer(capacity: 64)
        frame.encode(into: &buffer)
        context.write(self.wrapOutboundOut(buffer), promise: nil)
        if flushes { context.flush() }
    }

    // MARK: Ending

    /// Closes the link if the peer has been unresponsive for too long. Called every heartbeat interval.
    ///
    /// It also sends an acknowledgement if anything has arrived since the last one. QoS 0 and retained messages need
    /// none, but on a slow network they delay heartbeats so long that the initiator would consider this node dead.
    func onTick(now: NIODeadline) {
        guard !self.isClosed else { return }
        // The peer does not count as idle while this node is not reading the socket. Processing one read of compressed
        // input can take many turns.
        if self.isHeld || self.hasPendingInput { self.lastHeard = now }
        guard now - self.lastHeard <= self.hub.configuration.idleMax else {
            return self.fail(LinkError(.unresponsive, "no data received from the peer"))
        }
        if self.lastHeard > self.lastResponded { self.acknowledge() }
    }

    func close(_ reason: LinkCloseReason) {
        guard !self.isClosed else { return }
        self.acknowledge()
        self.send(.close(reason))
        self.onClosed()
        self.context?.close(promise: nil)
    }

    private func fail(_ error: LinkError) {
        guard !self.isClosed else { return }
        self.peer?.receiver.onFailure(error)
        self.hub.onFailure(error, peer: self.peer?.name ?? self.primary, address: self.context?.remoteAddress)
        if self.isIdentified, error.code != .closedByPeer, error.code != .unresponsive {
            self.send(.close(.protocolError))
        }
        self.onClosed()
        self.context?.close(promise: nil)
    }

    private func onClosed() {
        guard !self.isClosed else { return }
        self.isClosed = true
        self.input = LinkInput()
        self.writeReporter = nil
        if !self.isIdentified { self.hub.onIdentified(self.source) }
        if let peer = self.peer, peer.incoming === self { self.hub.host.setPressure([], of: peer.outlet) }
        self.peer?.onIncomingClosed(self)
        if let primary = self.primary { self.hub.replicationReceiver?.onClosed(self, from: primary) }
        self.hub.onIncomingClosed(self)
    }
}

@available(*, unavailable)
extension IncomingLink: Sendable {}
