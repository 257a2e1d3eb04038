import Logging
import NIOCore
import Protocol
import Support

/// One client's network connection. It splits the input into packets, checks their order with `ConnectionCore`, handles
/// them, and buffers the output until the end of the tick. Owned by its shard's event loop.
///
/// It is the only handler in its pipeline that knows MQTT. Packets are parsed in the read buffer, and never travel
/// through the pipeline.
final class Connection: ChannelInboundHandler {
    typealias InboundIn = ByteBuffer
    typealias OutboundOut = ByteBuffer

    /// A send buffer of this size is written before the tick ends.
    static let flushThreshold = 64 * 1024
    /// How many bytes of responses may be buffered for a client in addition to its messages.
    static let maximumResponseBytes = 1024 * 1024
    /// How much of an incomplete CONNECT is kept while memory is short.
    static let maximumUnauthenticatedBytes = 8 * 1024

    // The fields that every delivery uses, kept close together: a fan-out to a thousand clients is limited by cache
    // misses rather than by CPU time. Each exclusivity check would add 75 instructions to a message, and a number or
    // reference that is only read or assigned needs none.

    let shard: Shard
    @exclusivity(unchecked) var session: Session?
    @exclusivity(unchecked) var outbound = SendBuffer()
    /// The connection will be flushed at the end of the tick.
    @exclusivity(unchecked) var isDirty = false
    /// Whether the listener has a mount point, restricts the QoS or the retain flag, or belongs to a bridge.
    let checksMessages: Bool
    /// Whether this connection is the broker's end of a `BridgeSessionConnection`.
    let isBridgeLink: Bool
    /// Whether sending the session's queued messages is suspended.
    @exclusivity(unchecked) var isParked: Bool = false
    @exclusivity(unchecked) var version = ProtocolVersion.v311
    /// The largest packet that the client accepts, in bytes. [MQTT-3.1.2-24]
    @exclusivity(unchecked) var maximumPacketSize = FrameScanner.packetSizeMax
    /// The socket's file descriptor, for direct writes. It is -1 if writes must use the pipeline or the socket has
    /// closed.
    private(set) var descriptor: CInt = -1
    private(set) var context: ChannelHandlerContext?
    /// Records the packets in both directions; nil unless the client is being traced.
    var trace: ConnectionTrace?
    @exclusivity(unchecked) var authorization = ClientAuthorization()
    @exclusivity(unchecked) var core = ConnectionCore()
    @exclusivity(unchecked) var progress: ReceiverProgress
    @exclusivity(unchecked) var pacer: SendPacer
    @exclusivity(unchecked) var topics: ClientTopics

    // All other fields.

    /// The shard's `Delivery`, cached here because every message needs it.
    let delivery: Delivery
    let listener: ListenerContext
    /// Whether the socket's reads arrive here without passing another handler.
    @exclusivity(unchecked) private var isBare: Bool
    /// Nil unless the client is a bridge whose offer of compression was accepted.
    var compression: ConnectionCompression?
    @exclusivity(unchecked) private(set) var id: UInt64 = 0
    var remote = RemoteEndpoint(nil)
    var will: StoredWill?
    /// The connection's epoch in the `ConnectionLog`; 0 if it is not recorded there.
    @exclusivity(unchecked) var epoch: UInt64 = 0
    @exclusivity(unchecked) var inbound: ReceiveBuffer
    /// What the client asked for in CONNECT.
    var connect = AcceptedConnect()
    /// The authentication of the client's CONNECT, while it is in progress.
    var login: Login?
    /// The packet identifiers for which the client was sent PUBREL although no message had them. By the time the
    /// PUBCOMP arrives, a new message may have the identifier.
    var releasedUnknown = PacketIDSet()
    /// The jobs (share group messages) that count as in flight without having been sent, each with the time at which it
    /// is queued again. The array needs no exclusivity check, because no other code runs while it is being changed.
    @exclusivity(unchecked) var withheldJobs: [WithheldJob] = []
    /// `CompletedJobs` may list jobs as in flight on this connection.
    var hasSentExactlyOnceJob: Bool = false
    @exclusivity(unchecked) var acknowledgements = PendingAcknowledgements()
    @exclusivity(unchecked) var releases = PendingReleases()
    /// Nil unless some of the client's messages wait for the end of a fault.
    @exclusivity(unchecked) var delayed: DelayedMessages?
    @exclusivity(unchecked) var timer: ConnectionTimer
    /// Nil for a bridge's link, and once the socket is closed.
    var admission: AdmissionTicket?
    @exclusivity(unchecked) var traffic = TrafficMeter()
    /// Limits how fast the client may send; nil for no limit.
    var rate: ClientRate?
    /// Why the connection ends, as far as that is known.
    var ending = ConnectionEnding.lost
    /// Whether retained or held messages are being delivered. Each delivery calls `pump`, which must not start a nested
    /// delivery.
    var isReplaying: Bool = false
    var isAtVirtualAddress: Bool = false
    /// Nil unless live messages may have to wait for retained ones.
    @exclusivity(unchecked) var retainedGate: RetainedGate?
    /// Nil without `--failover-replay`.
    @exclusivity(unchecked) var replayProgress: ReplayProgress?
    var willGate: WillGate?

    init(shard: Shard, listener: ListenerContext) {
        self.shard = shard
        self.delivery = shard.delivery
        self.listener = listener
        self.isBare = listener.isBare
        self.isBridgeLink = listener.bridgeName != nil
        self.topics = ClientTopics(mountPoint: listener.mountPoint)
        self.checksMessages = listener.checksMessages
        self.timer = ConnectionTimer(now: shard.now)
        self.progress = ReceiverProgress(now: shard.now)
        self.pacer = SendPacer(now: shard.now)
        self.inbound = ReceiveBuffer(packetSizeMax: listener.connectSizeMax)
    }

    var isOpen: Bool { self.core.phase != .closed }
    var isWritable: Bool { self.outbound.isWritable }
    var isStalled: Bool { self.inbound.isStalled }
    var isEnding: Bool { self.core.isEnding }
    var remoteAddress: SocketAddress? { self.remote.address }
    var clientAccess: ClientAccess? { self.authorization.access }
    var clientID: String { self.session?.clientID.text ?? self.login?.request.clientID ?? "" }

    // MARK: Features

    var wills: WillGateShell { WillGateShell(connection: self) }
    var retained: RetainedGateShell { RetainedGateShell(connection: self) }
    var jobs: WithheldJobs { WithheldJobs(connection: self) }
    var delay: PublishDelay { PublishDelay(connection: self) }
    var replay: ReplayShell? { self.replayProgress.map { ReplayShell(connection: self, progress: $0) } }
    var authentication: LoginShell { LoginShell(connection: self) }

    // MARK: ChannelInboundHandler

    func handlerAdded(context: ChannelHandlerContext) {
        self.context = context
        // Update the shard's time, which was read in the last tick and may be a second old.
        self.shard.beginTick()
        // The channel has cached the address, while the context would make a system call.
        self.remote = RemoteEndpoint(context.channel.remoteAddress)
        self.descriptor = self.socket(context)
        self.id = self.shard.add(self)
        self.shard.lostConnections.onOpened(self)
        self.announceIfAtVirtualAddress()
        self.enter()
        self.check(at: self.shard.due(afterSeconds: max(1, self.shard.configuration.connectTimeout.settingSeconds)))
    }

    func handlerRemoved(context: ChannelHandlerContext) {
        self.announceEndAtVirtualAddress()
        self.leave()
        (self.context, self.compression) = (nil, nil)
    }

    /// Stops bypassing the pipeline, because it has gained a handler.
    func usePipeline() { (self.descriptor, self.isBare) = (-1, false) }

    func channelInactive(context: ChannelHandlerContext) {
        self.descriptor = -1
        self.shard.beginTick()
        self.takeResidual()
        // A sensor may publish and disconnect without waiting for CONNACK, so its login continues. Each step of the
        // login has a time limit.
        if self.core.phase != .connecting || !self.inbound.hasPublish { self.closeWhenDecided() }
        context.fireChannelInactive()
    }

    private func closeWhenDecided() {
        guard let access = self.clientAccess, access.isAuthorizing else {
            return self.shard.lostConnections.end(self)
        }
        // The client's last packets are waiting for the authorizer. They are still handled if it decides in time.
        let seconds = max(1, self.shard.shared.access.configuration.decisionTimeout.settingSeconds)
        access.endDeadline = self.shard.now + .seconds(Int64(max(1, seconds)))
    }

    func channelWritabilityChanged(context: ChannelHandlerContext) {
        self.outbound.isChannelWritable = context.channel.isWritable
        self.onWritable()
    }

    /// Does nothing, because output is written at the end of the tick and this is the last handler in the pipeline.
    func channelReadComplete(context: ChannelHandlerContext) {}

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        let buffer = self.unwrapInboundIn(data)
        let isBare: Bool = self.isBare
        self.shard.beginTick()
        if isBare {
            self.inbound.onRead(into: buffer)
            self.timer.onSocketRead(bytes: buffer.readableBytes, now: self.shard.now)
        }
        self.shard.statistics.bytesReceived &+= UInt64(buffer.readableBytes)
        if let trace = self.trace { self.continueTrace(trace, received: buffer) }
        let before = self.shard.statistics.messagesReceived
        self.timer.lastReceived = self.shard.now
        if self.delayed != nil { self.delay.retryDelayedIfAdmitted() }
        self.receive(buffer)
        let messages = self.shard.statistics.messagesReceived &- before
        self.traffic.onRead(bytes: buffer.readableBytes, messages: messages)
        self.holdRate(bytes: buffer.readableBytes, messages: messages)
        if isBare { self.shard.buffers.recycle(read: buffer, isEncrypted: false) }
        self.checkBacklog()
    }

    /// Disconnects a client that sends requests and never reads the responses, whose buffer would grow without limit.
    private func checkBacklog() {
        let limit = self.shard.configuration.maximumQueuedBytes + Self.maximumResponseBytes
        guard self.backlog > limit, self.isOpen, !self.isBridgeLink else { return }
        // A large queued message may have joined a buffer that QoS 0 messages had almost filled.
        self.measureLink()
        guard self.backlog - self.pacer.pacedBytes > limit else { return }
        self.log(.info, "disconnecting client: it is not reading responses, and its send buffer is full")
        self.disconnect(.quotaExceeded)
    }

    // MARK: Finding packets

    private func receive(_ buffer: ByteBuffer) {
        guard self.core.handlesPackets else { return }
        if self.core.phase == .connecting || self.isStalled {
            self.inbound.append(buffer)
            return self.setReading(false)
        }
        if self.core.phase == .awaitingConnect, self.inbound.count == 0,
            let foreign = ForeignProtocol(beginning: buffer)
        {
            return self.refuse(foreign)
        }
        buffer.withUnsafeReadableBytes { bytes in
            guard let from: Int = self.inbound.count > 0 ? self.completePacket(bytes) : 0 else { return }
            let end = self.parse(bytes, from: from)
            guard end < bytes.count, self.core.handlesPackets else { return }
            self.inbound.append(bytes[end...])
            self.reserveForUpload()
        }
        self.checkUnauthenticated()
    }

    /// Handles all complete packets. Returns the offset of the first packet that is incomplete or must wait.
    private func parse(_ bytes: UnsafeRawBufferPointer, from: Int) -> Int {
        let span = bytes.bytes
        var at = from
        var count: UInt64 = 0
        defer { self.shard.statistics.packetsReceived &+= count }
        do throws(ProtocolError) {
            while !self.isStalled,
                let frame = try FrameScanner.next(in: span, from: at, maximumPacketSize: self.inbound.packetSizeMax)
            {
                guard try self.handle(frame, span, bytes) else { return at }
                count &+= 1
                guard self.core.handlesPackets else { return bytes.count }
                at = frame.end
            }
        } catch {
            self.fail(error)
        }
        // Any complete packet restarts the keep alive interval. [MQTT-3.1.2-22]
        if at > from { self.timer.onPacket(now: self.shard.now) }
        return at
    }

    /// Completes and handles the packet that an earlier read began, so that the rest can be parsed in the read buffer.
    ///
    /// - Returns: how many of `bytes` were used; nil if all were kept, as the packet is still incomplete or must wait.
    private func completePacket(_ bytes: UnsafeRawBufferPointer) -> Int? {
        do throws(ProtocolError) {
            guard let used: Int = try self.inbound.completePacket(with: bytes) else {
                self.reserveForUpload()
                return nil
            }
            let packet: ByteBuffer = self.inbound.take()
            guard packet.withUnsafeReadableBytes({ self.parse($0, from: 0) }) < packet.readableBytes else {
                if let upload = self.inbound.upload.take() { self.release(upload) }
                return used
            }
            self.inbound.restore(packet)
            self.inbound.append(bytes[used...])
        } catch {
            self.fail(error)
        }
        return nil
    }

    /// While memory is short, closes a connection that has buffered too much of an incomplete CONNECT.
    private func checkUnauthenticated() {
        guard self.core.phase == .awaitingConnect, self.inbound.count > Self.maximumUnauthenticatedBytes,
            self.shard.limits.refusesClients
        else { return }
        self.shard.note(.memory, self.metadata)
        self.close()
    }

    /// Handles the remaining input after the client has closed the connection. This ignores any stall, because the
    /// input may include DISCONNECT.
    private func takeResidual() {
        self.core.onEndOfInput()
        guard self.isStalled else { return }
        self.inbound.isStalled = false
        self.resume()
    }

    /// Resumes reading, and first handles the buffered packets.
    func resume() {
        self.timer.lastPacket = self.shard.now
        self.setReading(!self.inbound.isWaitingForMemory)
        guard self.inbound.count > 0 else { return }
        if let upload = self.inbound.upload {
            guard self.inbound.incompletePacketSize == nil else { return self.reserveForUpload() }
            self.inbound.upload = nil
            self.release(upload)
        }
        let held: ByteBuffer = self.inbound.take()
        let messages = self.shard.statistics.messagesReceived
        self.receive(held)
        self.holdRate(bytes: 0, messages: self.shard.statistics.messagesReceived &- messages)
    }

    func setReading(_ isReading: Bool) {
        guard self.inbound.setReading(isReading) else { return }
        if let stream = self.compression?.stream { return stream.setReading(isReading) }
        // This fails only if the channel is closed already.
        try? self.context?.channel.syncOptions?.setOption(.autoRead, value: isReading)
    }

    // MARK: The session

    /// Completes CONNECT with the session that the shard has found, and then handles the packets that followed it.
    func onSession(_ session: Session, isPresent: Bool) {
        self.session = session
        self.core.onConnected(
            keepAliveSeconds: self.connect.keepAlive,
            mayReauthenticate: self.clientAccess?.method != nil
        )
        session.window = self.connect.window
        self.sendConnAck(isPresent: isPresent)
        if self.isOpen { self.noteConnected() }
        if self.shard.shared.traces.isWanted { self.beginTrace() }
        let hasNewRules: Bool = self.login.take()?.hasNewRules == true
        guard self.isOpen else { return }
        self.logConnected()
        self.scheduleIdleCheck()
        if self.core.idleLimit == nil { self.enableTCPKeepAlive() }
        self.resetRate()
        session.state.queue.onReconnect()
        PublisherReceipts(shard: self.shard, session: session).onConnected()
        self.retained.restoreGate(of: session)
        if hasNewRules { self.reauthorizeTopics() } else { self.beginCheckingMessages() }
        if self.version == .v5, !self.isBridgeLink {
            self.connect.receivedLimit =
                session.state.received.count + Int(self.shard.shared.configuration.receiveMaximum)
        }
        ReplayShell.begin(on: self, for: session)
        OwedReleases(shard: self.shard, session: session).onConnected()
        self.sendOwedReleases()
        if !self.isEnding { self.pump() }
        if !session.state.shares.isEmpty { self.shard.busyMembers.onJobs(for: session, areMoved: false) }
        self.resume()
        if self.isEnding { self.closeWhenDecided() }
    }

    /// The client has connected elsewhere. [MQTT-3.1.4-3]
    ///
    /// - Parameter continues: the session outlives this connection, so a will with a delay is never published.
    ///   [MQTT-3.1.3-9]
    func onTakenOver(_ session: Session, continues: Bool, by requester: SessionRequester) {
        self.logTakeover(of: session, by: requester)
        self.relinquish(session, continues: continues, DisconnectNotice(.sessionTakenOver))
    }

    /// Ends the connection, but leaves the session to the caller.
    func relinquish(_ session: Session, continues: Bool, _ notice: DisconnectNotice) {
        self.ending = .ended(notice.reason)
        self.logDisconnected()
        self.noteDisconnected()
        self.replay?.end(of: session)
        self.endSuspension()
        self.session = nil
        self.shard.shared.completedJobs.onClosing(self)
        self.shard.noteOpenReceipts(of: session, self.openReceipts)
        self.shard.wills.onClosing(self, of: session)
        if let will = self.will.take(), will.delaySeconds == 0 || !continues { self.shard.publish(will, of: session) }
        self.disconnect(notice)
    }

    // MARK: Ending

    /// Handles a protocol error: reports the reason if the client's MQTT version allows that, and closes.
    /// [MQTT-4.13.1-1]
    func fail(_ error: ProtocolError) {
        guard self.core.handlesPackets else { return }
        self.core.onFailure()
        self.shard.statistics.protocolErrors += 1
        self.logProtocolError(error)
        if self.core.phase == .awaitingConnect || self.core.phase == .authenticating {
            self.refuseConnect(error)
        } else {
            self.disconnect(error.reason, error.message)
        }
    }

    /// Closes a connection that begins with another protocol. No response is sent, because the client would not
    /// understand it.
    private func refuse(_ foreign: ForeignProtocol) {
        self.core.onFailure()
        self.shard.statistics.protocolErrors += 1
        self.shard.statistics.connectionsRefused += 1
        self.log(.info, "disconnecting client: \(foreign.advice(for: self.listener.configuration))")
        self.closeAfterFlush()
    }

    /// Ends the connection from this side, in MQTT 5 with a DISCONNECT. [MQTT-3.14.0-1]
    ///
    /// - Parameter explanation: a reason string for the client, left out if the packet would be too large with it.
    func disconnect(_ reason: ReasonCode, _ explanation: String? = nil, server: String? = nil) {
        self.disconnect(DisconnectNotice(reason, explanation, server: server))
    }

    func disconnect(_ notice: DisconnectNotice) {
        guard self.isOpen else { return }
        self.ending = .ended(notice.reason)
        if self.version == .v5, self.core.phase == .connected {
            _ = notice.forms.contains { form in self.appendIfAccepted { self.encode(.disconnect(form), into: &$0) } }
        }
        self.closeAfterFlush()
    }

    /// Flushes the send buffer, half-closes the socket, and gives the client a moment to read. Closing a socket with
    /// unread input would reset the connection, and the client would miss the reason.
    func closeAfterFlush() {
        self.flush(sharedBytesMax: .max)
        let context = self.context
        self.onClosed()
        guard let context else { return }
        self.check(at: self.shard.due(afterSeconds: 2))
        self.shard.connections[self.id] = self
        context.close(mode: .output, promise: nil)
    }

    func close() {
        self.context?.close(promise: nil)
        self.onClosed()
        self.shard.remove(self)
    }

    func onClosed() {
        guard self.isOpen else {
            self.shard.remove(self)
            return
        }
        if let session = self.session {
            self.replay?.end(of: session)
            self.logDisconnected()
            self.noteDisconnected()
        }
        self.endSuspension()
        self.core.onClosed()
        self.shard.remove(self)
        _ = self.inbound.take()
        if let upload = self.inbound.upload.take() { self.release(upload) }
        self.login.take()?.cancel()
        self.clientAccess?.exchange?.cancel()
        self.outbound.removeAll()
        self.shard.shared.completedJobs.onClosing(self)
        if let session = self.session { self.shard.noteOpenReceipts(of: session, self.openReceipts) }
        self.acknowledgements.removeAll()
        self.releases = PendingReleases()
        self.delayed = nil
        self.retainedGate = nil
        self.willGate = nil
        if let session = self.session { self.shard.wills.onClosing(self, of: session) }
        let will = self.will.take()
        guard let session = self.session.take() else { return }
        self.shard.onDisconnected(session, will: will)
        if self.isEnding { self.shard.resume(heldShardTransfersOf: session) }
    }
}

@available(*, unavailable)
extension Connection: Sendable {}
