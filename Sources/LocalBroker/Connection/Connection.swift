import Logging
import NIOCore
import Protocol
import Support

/// One client's network connection: finds the packets in what is read, asks the core whether they are legal, handles
/// them, and collects the answers until the end of the tick. Owned by its shard's event loop.
///
/// The only handler in its pipeline that knows MQTT. Packets are parsed in the read buffer, and never travel through
/// the pipeline.
final class Connection: ChannelInboundHandler {
    typealias InboundIn = ByteBuffer
    typealias OutboundOut = ByteBuffer

    /// With so many outbound bytes a connection is written to before the tick ends.
    static let flushThreshold = 64 * 1024
    /// How many bytes of answers may wait for a client in addition to its messages.
    static let maximumAnswerBytes = 1024 * 1024
    /// How much of an incomplete CONNECT is kept while memory is short.
    static let maximumStrangerBytes = 8 * 1024

    // What each message for the client needs, close together: a message to a thousand clients waits for memory, not for
    // the processor.

    let shard: Shard
    var session: Session?
    @exclusivity(unchecked) var outbound = ByteBuffer()
    /// It is written to at the end of the tick.
    var isDirty = false
    /// Whether the client takes aliases or has a mount point. A plain field, as every message needs it.
    var changesTopics: Bool
    /// Whether its messages have a mount point, or may be of a kind that is not served.
    let checksMessages: Bool
    /// It is the broker's end of a `BridgeLink`, which is sent no messages while it is parked.
    let isBridgeLink: Bool
    @exclusivity(unchecked) var isParked: Bool = false
    var version = ProtocolVersion.v311
    /// The socket did not take all of the last write. NIO holds the next piece, and nothing may overtake it.
    var hasUnsent = false
    /// Whether NIO's pipeline takes more.
    private var isChannelWritable = true
    var isWritable: Bool { !self.hasUnsent && self.isChannelWritable }
    /// The largest packet that the client accepts, in bytes. [MQTT-3.1.2-24]
    var maximumPacketSize = FrameScanner.packetSizeMax
    /// Whether the client is too slow for the bytes of its messages.
    @exclusivity(unchecked) var byteCongestion = Congestion()
    var bytesTaken: UInt64 = 0
    /// When the client last took something that was written to it.
    var lastTaken: NIODeadline
    /// The socket if nothing is between it and this handler; -1 otherwise, and after the end.
    private(set) var descriptor: CInt = -1
    /// How many bytes at the beginning of `outbound` belong to a packet that was sent in part.
    var outboundHead = 0
    private(set) var context: ChannelHandlerContext?
    /// Notes the packets that go to and fro; nil unless somebody asks for that.
    var trace: ConnectionTrace?
    /// Judges queued messages as they are sent; nil if all of them were judged by the present rules.
    @exclusivity(unchecked) var queueFilter: ReadFilter?
    @exclusivity(unchecked) var core = ConnectionCore()

    // All else.

    /// The shard's. Kept here too, as every message needs it.
    let delivery: Delivery
    let listener: ListenerContext
    private(set) var id: UInt64 = 0
    /// The client's address: the socket's, or the one that a proxy names.
    var remoteAddress: SocketAddress?
    /// Whether a proxy with a public address has named it.
    var isBehindPublicProxy = false
    /// The common name in the client's certificate, which is verified; the whole subject if the listener asks for that.
    var peerCommonName: String?
    var will: StoredWill?
    /// Its epoch in the `ConnectionLog`; 0 if it is not recorded there.
    var epoch: UInt64 = 0
    /// The largest packet accepted from the client at present, in bytes.
    var inboundPacketSizeMax: Int
    var inboundAliases = InboundAliases()
    /// Nil for a client that takes no aliases.
    var outboundAliases: OutboundAliases?
    /// What the client asked for in CONNECT.
    var connect = AcceptedConnect()
    /// The CONNECT whose client is being authenticated.
    var login: Login?
    /// The client's rights; nil if nothing restricts it and it has proved nothing.
    @exclusivity(unchecked) var clientAccess: ClientAccess?
    /// It has no rules, and no hook is being asked. So messages to other topics than the hook's need no look at `clientAccess`.
    @exclusivity(unchecked) var isJudgedByTopicOnly = false
    /// How many QoS 2 messages of the client may be unreleased, in addition to those of earlier connections. In MQTT 3
    /// there is no limit but the number of identifiers. [MQTT-3.3.4-7]
    var receivedLimit = Int.max
    /// Identifiers without a message for which the client was sent PUBREL. Its PUBCOMP may come when a new message has
    /// the identifier.
    var releasedUnknown = PacketIDSet()
    /// Acknowledgements that wait; nil if there are none.
    @exclusivity(unchecked) var held: HeldAnswers?
    @exclusivity(unchecked) var pace = PublisherPace()

    var lastRead: NIODeadline
    /// When data last arrived from the client. Unlike `lastRead`, it is not advanced by a stall.
    var lastReceived: NIODeadline = .distantPast
    /// When to check the connection, and when its timer is due; in the past for never.
    var checkDue = NIODeadline.distantPast
    var timerDue = NIODeadline.distantPast
    var timerReach = TimerReach()
    /// Reads come directly from the socket. Otherwise see `ReadBufferHandler`.
    private let isBare: Bool
    /// The first buffer that NIO reads into. While it is held here, NIO asks for the shard's buffer instead: see
    /// `ReadBufferPool`.
    @exclusivity(unchecked) private var firstBuffer: ByteBuffer?
    /// Bytes that were read and not handled: an incomplete packet, or packets that must wait.
    @exclusivity(unchecked) private(set) var unparsed = ByteBuffer()
    private var isFailing = false
    /// The channel's `autoRead` option, which is expensive to set.
    private var isReading: Bool = true
    /// Reading is paused, as the client's messages cannot be taken now.
    var isStalled = false
    /// The client has closed its side, so there is nothing left to slow down.
    private(set) var isEnding = false
    /// How often in a row the client was stalled as soon as reading went on.
    var stallsInRow = 0
    /// Whether the client is too slow for the number of its messages. See `byteCongestion`.
    @exclusivity(unchecked) var messageCongestion = Congestion()
    var messagesTaken: UInt64 = 0
    /// How the connection is counted; nil if it is not counted any more.
    var admission: Admitted?
    @exclusivity(unchecked) var traffic = TrafficMeter()
    /// Limits how fast the client may send; nil for no limit.
    var rate: ClientRate?
    /// The client will be disconnected after the current publish, as its queue is full.
    var isCondemned = false
    /// Log lines about messages that are dropped for the client.
    var dropLines = Allowance(in: .seconds(60))
    /// Why the connection ends, as far as that is known.
    var ending = ConnectionEnding.lost
    /// The client has been told that it is connected.
    var isAnnounced = false
    /// Retained or held messages are being delivered. Each delivery calls `pump`, which must not start another.
    var isReplaying: Bool = false
    /// Nil unless live messages may have to wait for retained ones.
    var retainedGate: RetainedGate?
    var willGate: WillGate?

    init(shard: Shard, listener: ListenerContext) {
        self.shard = shard
        self.delivery = shard.delivery
        self.listener = listener
        self.isBare = listener.isBare
        self.isBridgeLink = listener.bridgeName != nil
        self.changesTopics = listener.mountPoint != nil
        self.checksMessages = listener.checksMessages
        self.lastRead = shard.now
        self.lastTaken = shard.now
        self.inboundPacketSizeMax = listener.connectSizeMax
    }

    var isOpen: Bool { self.core.phase != .closed }
    var clientID: String { self.session?.clientID.text ?? self.login?.request.clientID ?? "" }

    // MARK: ChannelInboundHandler

    func handlerAdded(context: ChannelHandlerContext) {
        self.context = context
        // The clock was read in the last tick, which may be a second ago.
        self.shard.beginTick()
        // The channel has it already; the context would ask the system again.
        self.remoteAddress = context.channel.remoteAddress
        self.descriptor = self.socket(context)
        self.id = self.shard.add(self)
        self.enter()
        self.check(at: self.shard.due(afterSeconds: self.shard.configuration.connectTimeoutSeconds))
    }

    func handlerRemoved(context: ChannelHandlerContext) {
        self.leave()
        self.context = nil
    }

    func channelInactive(context: ChannelHandlerContext) {
        self.descriptor = -1
        self.shard.beginTick()
        self.takeRest()
        // A sensor may publish and leave without waiting for CONNACK. Each step of its login has a time limit.
        if self.core.phase != .connecting || !self.hasUnparsedPublish { self.closeWhenDecided() }
        context.fireChannelInactive()
    }

    private var hasUnparsedPublish: Bool {
        // The span does not outlive the closure.
        self.unparsed.withUnsafeReadableBytes { (bytes: UnsafeRawBufferPointer) -> Bool in
            var start: Int = 0
            let limit: Int = self.inboundPacketSizeMax
            // Nothing after a malformed packet would be handled.
            while let frame: Frame = try? FrameScanner.next(in: bytes.bytes, from: start, maximumPacketSize: limit) {
                if frame.firstByte >> 4 == PacketType.publish.rawValue { return true }
                start = frame.end
            }
            return false
        }
    }

    private func closeWhenDecided() {
        guard let access = self.clientAccess, access.isAsking else { return self.onClosed() }
        // The client's last packets wait for the authorizer. They still count, but for a bounded time.
        let seconds = self.shard.shared.access.configuration.decisionTimeoutSeconds
        access.endDeadline = self.shard.now + .seconds(Int64(max(1, seconds)))
    }

    func channelWritabilityChanged(context: ChannelHandlerContext) {
        self.isChannelWritable = context.channel.isWritable
        self.onWritable()
    }

    /// Does nothing: the end of the tick writes, and no other handler follows.
    func channelReadComplete(context: ChannelHandlerContext) {}

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        let buffer = self.unwrapInboundIn(data)
        if self.isBare, self.firstBuffer == nil { self.firstBuffer = buffer }
        self.shard.beginTick()
        self.shard.statistics.bytesReceived &+= UInt64(buffer.readableBytes)
        if let trace = self.trace { self.goOn(trace, received: buffer) }
        let before = self.shard.statistics.messagesReceived
        self.lastReceived = self.shard.now
        self.receive(buffer)
        let messages = self.shard.statistics.messagesReceived &- before
        self.traffic.onRead(bytes: buffer.readableBytes, messages: messages)
        self.holdRate(bytes: buffer.readableBytes, messages: messages)
        if self.isBare { self.shard.giveReadBuffer(buffer, isEncrypted: false) }
        self.checkBacklog()
    }

    /// A client that sends requests and never reads the answers would make its buffer grow without end.
    private func checkBacklog() {
        let limit = self.shard.configuration.maximumQueuedBytes + Self.maximumAnswerBytes
        guard self.backlog > limit, self.isOpen, !self.isBridgeLink else { return }
        self.log(.info, "disconnecting client: it is not reading responses, and its send buffer is full")
        self.disconnect(.quotaExceeded)
    }

    // MARK: Finding packets

    private func receive(_ buffer: ByteBuffer) {
        guard self.isOpen, !self.isFailing else { return }
        if self.core.phase == .connecting || self.isStalled {
            self.holdBack(buffer)
            return
        }
        if self.core.phase == .awaitingConnect, self.unparsed.readableBytes == 0,
            let foreign = ForeignProtocol(beginning: buffer)
        {
            return self.refuse(foreign)
        }
        buffer.withUnsafeReadableBytes { bytes in
            var from = 0
            if self.unparsed.readableBytes > 0 {
                from = self.completePacket(bytes)
                guard from >= 0 else { return }
            }
            let end = self.parse(bytes, from: from)
            if end < bytes.count, self.isOpen, !self.isFailing {
                self.unparsed.writeBytes(UnsafeRawBufferPointer(rebasing: bytes[end...]))
            }
        }
        self.checkStranger()
    }

    /// Handles all complete packets. Returns where the first begins that is incomplete or must wait.
    private func parse(_ bytes: UnsafeRawBufferPointer, from: Int) -> Int {
        let span = bytes.bytes
        var at = from
        var count: UInt64 = 0
        defer { self.shard.statistics.packetsReceived &+= count }
        do throws(ProtocolError) {
            while !self.isStalled,
                let frame = try FrameScanner.next(
                    in: span,
                    from: at,
                    maximumPacketSize: self.inboundPacketSizeMax
                )
            {
                guard try self.handle(frame, span, bytes) else { return at }
                count &+= 1
                guard self.isOpen, !self.isFailing else { return bytes.count }
                at = frame.end
            }
        } catch {
            self.fail(error)
        }
        // Only whole packets are signs of life. [MQTT-3.1.2-22]
        if at > from { self.lastRead = self.shard.now }
        return at
    }

    /// Completes the packet that begins in `unparsed`, with no more bytes than it needs. So the rest can be parsed in
    /// the read buffer.
    ///
    /// - Returns: how many of `bytes` were used; -1 if all were kept, as the packet is still incomplete or must wait.
    private func completePacket(_ bytes: UnsafeRawBufferPointer) -> Int {
        var used = 0
        while true {
            let missing: Int
            do throws(ProtocolError) {
                missing = try FrameScanner.missingBytes(
                    in: self.unparsed.readableBytesSpan,
                    maximumPacketSize: self.inboundPacketSizeMax
                )
            } catch {
                self.fail(error)
                return -1
            }
            if missing == 0 { break }
            let count = min(missing, bytes.count - used)
            guard count > 0 else { return -1 }
            self.unparsed.writeBytes(UnsafeRawBufferPointer(rebasing: bytes[used..<(used + count)]))
            used += count
        }
        let packet = self.unparsed
        self.unparsed = ByteBuffer()
        let end = packet.withUnsafeReadableBytes { self.parse($0, from: 0) }
        guard end < packet.readableBytes else { return used }
        // The packet must wait for the session: keep it and all that follows.
        self.unparsed = packet
        self.unparsed.writeBytes(UnsafeRawBufferPointer(rebasing: bytes[used...]))
        return -1
    }

    /// While memory is short, little is kept for a client that has not connected yet.
    private func checkStranger() {
        guard self.core.phase == .awaitingConnect, self.unparsed.readableBytes > Self.maximumStrangerBytes,
            self.shard.limits.refusesClients
        else { return }
        self.shard.note(.memory, self.metadata)
        self.close()
    }

    private func holdBack(_ buffer: ByteBuffer) {
        self.unparsed.writeImmutableBuffer(buffer)
        self.setReading(false)
    }

    /// The client has closed, and NIO has read everything that it sent. Handles that even if the client is stalled, as
    /// DISCONNECT may be among it.
    private func takeRest() {
        self.isEnding = true
        guard self.isStalled else { return }
        self.isStalled = false
        self.resume()
    }

    /// Reads again, and first handles what was held back.
    func resume() {
        self.lastRead = self.shard.now
        self.setReading(true)
        guard self.unparsed.readableBytes > 0 else { return }
        let held = self.unparsed
        self.unparsed = ByteBuffer()
        let messages = self.shard.statistics.messagesReceived
        self.receive(held)
        self.holdRate(bytes: 0, messages: self.shard.statistics.messagesReceived &- messages)
    }

    func setReading(_ isReading: Bool) {
        guard isReading != self.isReading else { return }
        self.isReading = isReading
        // It fails only on a channel that is closed already.
        try? self.context?.channel.syncOptions?.setOption(.autoRead, value: isReading)
    }

    // MARK: The session

    /// The shard has found the session. Now handles what the client sent after CONNECT.
    func onSession(_ session: Session, isPresent: Bool) {
        self.session = session
        self.core.onConnected(
            keepAliveSeconds: self.connect.keepAlive,
            mayAuthenticateAgain: self.clientAccess?.method != nil
        )
        session.window = self.connect.window
        self.sendConnAck(isPresent: isPresent)
        if self.isOpen { self.noteConnected() }
        if self.shard.shared.traces.isWanted { self.beginTrace() }
        let hasNewRules: Bool = self.login.take()?.hasNewRules == true
        guard self.isOpen else { return }
        self.logConnected()
        self.scheduleSilenceCheck()
        self.resetRate()
        session.state.log.onReconnect()
        BridgeReceipts(shard: self.shard, session: session).onConnected()
        self.restoreGate(of: session)
        if hasNewRules { self.reauthorizeTopics() } else { self.judgeMessages() }
        if self.version == .v5, !self.isBridgeLink {
            self.receivedLimit = session.state.received.count + Int(self.shard.shared.configuration.receiveMaximum)
        }
        self.sendOwedReleases()
        if !self.isEnding { self.pump() }
        self.resume()
        if self.isEnding { self.closeWhenDecided() }
    }

    /// The client has connected elsewhere. [MQTT-3.1.4-3]
    ///
    /// - Parameter continues: the session outlives this connection, so a will with a delay is never published.
    ///   [MQTT-3.1.3-9]
    func onTakenOver(_ session: Session, continues: Bool, by newcomer: Newcomer) {
        self.logTakeover(of: session, by: newcomer)
        self.giveUp(session, continues: continues, Farewell(.sessionTakenOver))
    }

    /// Ends the connection, but leaves the session to the caller.
    func giveUp(_ session: Session, continues: Bool, _ farewell: Farewell) {
        self.ending = .ended(farewell.reason)
        self.logDisconnected()
        self.noteDisconnected()
        self.endSuspension()
        self.session = nil
        self.noteOpenReceipts(of: session)
        self.shard.wills.onClosing(self, of: session)
        if let will = self.will.take(), will.delaySeconds == 0 || !continues { self.shard.publish(will, of: session) }
        self.disconnect(farewell)
    }

    // MARK: Ending

    /// The client broke a rule. Tells it which one, if its version allows that, and closes. [MQTT-4.13.1-1]
    func fail(_ error: ProtocolError) {
        guard !self.isFailing, self.isOpen else { return }
        self.isFailing = true
        self.shard.statistics.protocolErrors += 1
        self.logMistake(error)
        if self.core.phase == .awaitingConnect || self.core.phase == .authenticating {
            self.refuseConnect(error)
        } else {
            self.disconnect(error.reason, error.message)
        }
    }

    /// The connection begins with another protocol, so there is nothing to wait for, and nobody to understand an
    /// answer.
    private func refuse(_ foreign: ForeignProtocol) {
        self.isFailing = true
        self.shard.statistics.protocolErrors += 1
        self.shard.statistics.connectionsRefused += 1
        self.log(.info, "disconnecting client: \(foreign.advice(for: self.listener.configuration))")
        self.closeAfterFlush()
    }

    /// Ends the connection from this side, in MQTT 5 with a DISCONNECT. [MQTT-3.14.0-1]
    ///
    /// - Parameter explanation: a reason string for the client, left out if the packet would be too large with it.
    func disconnect(_ reason: ReasonCode, _ explanation: String? = nil, server: String? = nil) {
        self.disconnect(Farewell(reason, explanation, server: server))
    }

    func disconnect(_ farewell: Farewell) {
        guard self.isOpen else { return }
        self.ending = .ended(farewell.reason)
        if self.version == .v5, self.core.phase == .connected {
            _ = farewell.forms.contains { form in self.appendIfTaken { self.encode(.disconnect(form), into: &$0) } }
        }
        self.closeAfterFlush()
    }

    /// Sends what was collected, half-closes, and gives the client a moment to read it. Closing a socket with unread
    /// input would reset it, and the reason would be lost.
    func closeAfterFlush() {
        self.flush()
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
        if self.session != nil {
            self.logDisconnected()
            self.noteDisconnected()
        }
        self.endSuspension()
        self.core.onClosed()
        self.shard.remove(self)
        self.unparsed = ByteBuffer()
        self.login.take()?.task?.cancel()
        self.clientAccess?.exchangeTask?.cancel()
        self.outbound = ByteBuffer()
        if let session = self.session { self.noteOpenReceipts(of: session) }
        self.held = nil
        self.retainedGate = nil
        self.willGate = nil
        if let session = self.session { self.shard.wills.onClosing(self, of: session) }
        let will = self.will.take()
        guard let session = self.session.take() else { return }
        self.shard.onDisconnected(session, will: will)
        if self.isEnding { self.shard.goOn(withHeldHandOversOf: session) }
    }
}

@available(*, unavailable)
extension Connection: Sendable {}
