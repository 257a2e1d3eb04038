package import NIOCore
import Protocol

/// Joins a bridge's local connection to one remote connection, from when both have received CONNACK until either ends.
///
/// Messages and acknowledgements keep their packet identifiers, and a message is acknowledged only when its destination
/// has acknowledged it or the bridge has rejected it. The local and the remote session therefore hold all durable
/// state.
///
/// After creating a splice and after each event, the shell applies `localWindow`, writes both outputs, and then
/// observes `readsLocal`, `readsRemote`, `deadline` and `ending`.
package struct Splice {
    private enum Phase {
        /// Releasing stale identifiers at the remote broker and checking compression, while the local broker sends no
        /// queued messages.
        case sweeping
        /// Waiting for the first local packet, which shows the range of identifiers in flight.
        case starting
        case running
        /// Waiting for the last acknowledgements, so that the next connection causes no duplicates.
        case draining
        /// Waiting for the acknowledgement of the final state.
        case closing
    }

    /// The longest wait when starting or stopping.
    private static let phaseTimeout: TimeAmount = .seconds(1)
    /// How long sending continues after the local broker had no room for an incoming message.
    private static let blockedTimeout: TimeAmount = .seconds(10)
    private static let timeoutMultiplierMax: Int = 16

    package private(set) var sweep: ReleaseSweep?
    private var phase: Phase = .sweeping
    private var phaseDeadline: NIODeadline
    private var blockedDeadline: NIODeadline = .distantFuture
    private var effects: SpliceEffects
    private var outgoing: OutgoingFlow
    private var incoming: IncomingFlow
    private var requests: RemoteRequests
    private var keepAlive: RemoteKeepAlive
    private var strays: StrayReceipts
    private var batch: MessageBatch
    private var compression: CompressionCheck = CompressionCheck()
    private var progress: SocketProgress = SocketProgress()
    private var localInput: SpliceInput = SpliceInput()
    private var remoteInput: SpliceInput = SpliceInput()
    /// The number of `onRemoteProgress` calls since the last `onRemoteBytes` call.
    private var undecodedKibibytes: Int = 0
    private var isLocalWritable: Bool = true
    private var isRemoteWritable: Bool = true
    /// The number of remote packets that have required a response since the remote socket became full.
    private var responsesWhileFull: Int = 0
    /// The remote broker must publish the will even after a graceful stop, or the site would still appear healthy.
    private var needsWill: Bool
    /// The health message that takes the place of the will, because another node is going to run the bridge.
    private var handoffHealth: [UInt8]?

    package init(plan: BridgePlan, setup: SpliceSetup, memory: SpliceMemory, now: NIODeadline) {
        var memory: SpliceMemory = memory
        memory.suspectsMessage = false
        // Without a state topic, the will of the previous connection may have replaced the health message.
        if !setup.remote.sessionPresent || plan.configuration.stateTopic == nil { memory.confirmedHealth = nil }
        self.needsWill = setup.hasHealthWill
        memory.poison.onConnected()
        memory.refusals.onConnected(now: now)
        memory.throttle.recover(now: now)
        let limits: RemoteLimits = RemoteLimits(plan: plan, setup: setup)
        self.sweep = setup.sweep
        self.effects = SpliceEffects(version: setup.version, memory: memory, now: now)
        self.batch = MessageBatch(plan: plan, setup: setup)
        self.outgoing = OutgoingFlow(plan: plan, limits: limits, memory: memory, unwrittenMax: self.batch.unwrittenMax)
        self.outgoing.fallback = setup.fallback
        self.incoming = IncomingFlow(plan: plan, setup: setup)
        self.requests = RemoteRequests(plan: plan, setup: setup, limits: limits)
        self.keepAlive = RemoteKeepAlive(
            plan: plan,
            setup: setup,
            timeoutMultiplier: memory.timeoutMultiplier,
            now: now
        )
        self.strays = StrayReceipts(plan: plan, setup: setup)
        self.phaseDeadline = now + self.outgoing.handshakes.timeout
        if (plan.rules.outgoing.filters + plan.rules.incoming.filters).contains(where: { $0.qos > limits.maximumQoS }) {
            self.effects.notices.append(.lowerQoS(limits.maximumQoS))
        }
        if self.isSweeping { self.requests.subscribeOnce(&self.outgoing, &self.incoming.refresh, &self.effects) }
        if setup.isCompressed { self.compression.begin(&self.keepAlive, &self.effects) }
        self.finishEvent()
    }

    // MARK: Results

    package var ending: SpliceEnding? { self.effects.ending }
    package var memory: SpliceMemory { self.effects.memory }

    package mutating func retryRefusedTopics() { self.effects.memory.retryRefusedTopics() }

    package var isCompressionConfirmed: Bool? { self.compression.isConfirmed }

    /// When the remote broker last sent anything.
    package var lastHeard: NIODeadline { self.keepAlive.lastReceived }

    /// The number of messages that the local broker may have in flight.
    package var localWindow: Int { self.isSweeping ? 0 : self.outgoing.localWindow }

    package var readsLocal: Bool {
        // Keep reading while the local connection is full. The local broker may stop reading until its own output is
        // read, so pausing here could deadlock.
        if !self.isLocalWritable { return true }
        guard self.isRemoteWritable else { return false }
        return self.awaitsLocalAck || !self.outgoing.isFull
    }

    package var readsRemote: Bool {
        // Only a broker that reuses unacknowledged identifiers can reach these bounds.
        self.isLocalWritable && self.incoming.unacknowledged < 1 << 17 && self.responsesWhileFull < 1 << 18
    }

    /// When to call `onDeadline`.
    package var deadline: NIODeadline? {
        guard self.effects.ending == nil else { return nil }
        var next: NIODeadline = min(self.phaseDeadline, min(self.keepAlive.deadline, self.batch.deadline))
        next = min(next, min(self.outgoing.deadline, self.outgoing.handshakes.deadline))
        next = min(next, min(self.requests.deadline, self.strays.deadline))
        next = min(next, min(self.blockedDeadline, self.effects.memory.throttle.nextRecovery))
        next = min(next, min(self.outgoing.handshakes.refused.deadline, self.outgoing.confirmation.deadline))
        next = min(next, min(self.incoming.refresh.deadline, self.progress.deadline))
        next = min(next, self.compression.deadline)
        return next == .distantFuture ? nil : next
    }

    package mutating func takeLocalOutput() -> ByteBuffer? {
        let length: Int = self.effects.local.readableBytes
        return length == 0 ? nil : self.effects.local.readSlice(length: length)
    }

    /// Returns the next piece of output. The shell calls `onRemoteWritten` once for each.
    package mutating func takeRemoteOutput() -> ByteBuffer? {
        self.effects.remote.take()
    }

    package mutating func takeCounts() -> SpliceCounts {
        exchange(&self.effects.counts, with: SpliceCounts())
    }

    package mutating func takeNotices() -> [SpliceNotice] {
        exchange(&self.effects.notices, with: [])
    }

    // MARK: Events

    package mutating func onLocalBytes(_ new: ByteBuffer, now: NIODeadline) {
        guard self.beginEvent(at: now) else { return }
        let buffer: ByteBuffer = self.localInput.join(new)
        do throws(ProtocolError) {
            self.localInput.keep(buffer, from: try self.readLocal(buffer.readableBytesSpan))
        } catch {
            self.effects.end(.localProtocolError(error.message))
        }
        self.finishEvent()
    }

    package mutating func onRemoteBytes(_ new: ByteBuffer, now: NIODeadline) {
        guard self.beginEvent(at: now) else { return }
        self.keepAlive.onReceived(now: now)
        self.compression.onReceived(now: now)
        self.undecodedKibibytes = 0
        let buffer: ByteBuffer = self.remoteInput.join(new)
        do throws(ProtocolError) {
            let length: Int = try self.readRemote(buffer.readableBytesSpan)
            self.remoteInput.keep(buffer, from: length)
            if length == 0 && self.remoteInput.isInLargePacket {
                self.outgoing.handshakes.onLargePacket()
                self.incoming.refresh.onLargePacket(now: now)
            }
        } catch {
            self.effects.end(.remoteProtocolError(error.message))
        }
        if let reason: ReasonCode = self.effects.throttling.take() {
            // Limit the message rate only for this reason code. Other codes may not concern the rate, and the measured
            // rate of an idle bridge would be far too low a limit.
            let rate: Int? = reason == .messageRateTooHigh ? max(self.outgoing.rateLimiter.measuredRate, 10) : nil
            self.effects.memory.throttle.halve(measuredRate: rate, now: now)
        }
        self.outgoing.apply(self.effects.memory.throttle)
        self.finishEvent()
    }

    /// Records that at least another KiB has arrived on the socket. TLS or WebSocket may hold these bytes until a
    /// record or frame is complete.
    ///
    /// - Returns: whether there may be new output or a new deadline.
    package mutating func onRemoteProgress(now: NIODeadline) -> Bool {
        self.undecodedKibibytes += 1
        // Ignore the first call, because `onRemoteBytes` usually follows it at once.
        guard self.undecodedKibibytes > 1, self.beginEvent(at: now) else { return false }
        self.keepAlive.onReceived(now: now)
        self.compression.onReceived(now: now)
        if self.remoteInput.isInLargePacket || self.undecodedKibibytes > 16 {
            self.outgoing.handshakes.onLargePacket()
            self.incoming.refresh.onLargePacket(now: now)
        }
        self.finishEvent()
        return true
    }

    package mutating func onWritability(local: Bool, remote: Bool, now: NIODeadline) {
        guard self.beginEvent(at: now) else { return }
        self.isLocalWritable = local
        self.isRemoteWritable = remote
        if remote { self.responsesWhileFull = 0 }
        self.finishEvent()
    }

    /// Returns whether there may be new output. The deadline can change in either case.
    @discardableResult
    package mutating func onRemoteWritten(now: NIODeadline) -> Bool {
        self.keepAlive.onWritten(from: self.effects.remote.written)
        self.effects.remote.onWritten()
        guard self.outgoing.holdsMessages, self.beginEvent(at: now) else {
            self.startTimeouts(now: now)
            return false
        }
        self.finishEvent()
        return true
    }

    /// Responds to `SpliceNotice.retry` with the PUBLISH packets.
    package mutating func onRetry(_ packets: ByteBuffer, now: NIODeadline) {
        guard self.beginEvent(at: now) else { return }
        self.outgoing.onRetry(packets)
        self.finishEvent()
    }

    /// Fetches the remote broker's retained messages again.
    package mutating func refreshRetained(now: NIODeadline) {
        self.incoming.refresh.request(now: now)
    }

    /// - Parameter socket: called only if the state of the socket matters; nil if it is unknown.
    package mutating func onDeadline(now: NIODeadline, socket: () -> SocketState?) {
        guard self.beginEvent(at: now) else { return }
        if now >= self.progress.deadline {
            let state: SocketState = socket() ?? SocketState(acknowledgedBytes: 0, queuedBytes: 0)
            if let position: Int64 = self.progress.onSample(state, written: self.effects.remote.written) {
                self.outgoing.handshakes.onTransmitted(from: position)
                self.keepAlive.onWritten(from: position)
            }
        }
        if now >= self.outgoing.handshakes.deadline {
            self.outgoing.handshakes.onTimeout(&self.effects)
            return self.timeOut(.acknowledgementTimeout)
        }
        if now >= self.keepAlive.expiry { return self.timeOut(.keepAliveTimeout) }
        if now >= self.compression.deadline { return self.effects.end(.compressionTimeout) }
        if now >= self.phaseDeadline {
            if self.phase == .sweeping { return self.effects.end(.acknowledgementTimeout) }
            self.startIfNeeded()
        }
        self.effects.memory.throttle.recover(now: now)
        self.outgoing.apply(self.effects.memory.throttle)
        self.requests.onDeadline(&self.outgoing, &self.effects)
        self.continueRefresh()
        let inFlight: Int = self.outgoing.handshakes.count
        self.outgoing.handshakes.refused.onDeadline(inFlight: inFlight, &self.effects)
        let isSending: Bool = self.isPaused || self.outgoing.isSending || !self.outgoing.handshakes.refused.isEmpty
        self.strays.onDeadline(isSending: isSending, &self.effects)
        self.finishEvent()
    }

    /// `byPeer` is false for a timeout or an unreachable network, which no message can have caused.
    package mutating func onRemoteClosed(byPeer: Bool, now: NIODeadline) {
        guard self.beginEvent(at: now) else { return }
        if byPeer { self.onSuspiciousClose() }
        self.effects.end(.remoteClosed)
    }

    /// Switches QoS 2 messages to QoS 1 or back, once the messages in flight are finished.
    package mutating func setFallback(_ isWanted: Bool, now: NIODeadline) {
        guard self.beginEvent(at: now) else { return }
        self.outgoing.fallback.isWanted = isWanted
        self.finishEvent()
    }

    /// Sends the health message ahead of the queue, together with the current batch.
    ///
    /// - Parameter payloads: versions of the message, in decreasing size.
    package mutating func setHealth(_ payloads: [[UInt8]], now: NIODeadline) {
        guard self.beginEvent(at: now) else { return }
        self.releaseBatch()
        self.requests.setHealth(payloads, limits: self.outgoing.limits, &self.effects)
        self.finishEvent()
    }

    /// Begins a graceful disconnection, which ends the splice within a second.
    ///
    /// - Parameter handoffTime: the system time in ISO 8601 if another node is going to run the bridge; otherwise nil.
    package mutating func stop(handoffTime: String? = nil, now: NIODeadline) {
        guard !self.isStopping, self.beginEvent(at: now) else { return }
        if self.needsWill { self.handoffHealth = handoffTime.map(OfflineHealth.handoff) }
        self.releaseBatch()
        self.phase = .draining
        self.phaseDeadline = now + Self.phaseTimeout
        self.finishEvent()
    }

    // MARK: Packets

    private mutating func readLocal(_ bytes: RawSpan) throws(ProtocolError) -> Int {
        var offset: Int = 0
        let (inFlight, now): (Int, NIODeadline) = (self.outgoing.handshakes.count, self.effects.now)
        // The messages with which a connection starts have waited already.
        let isBatched: Bool =
            self.phase == .running && self.batch.accepts(readOf: bytes.byteCount, inFlight: inFlight, now: now)
        if !isBatched { self.releaseBatch() }
        while let frame = try FrameScanner.next(in: bytes, from: offset, maximumPacketSize: .max) {
            offset = frame.end
            switch frame.type {
            case .publish:
                let view: PublishView = try PublishView(frame: frame, in: bytes, version: .v5, from: .server)
                if view.packetID != 0 { self.requests.localPacketID = view.packetID }
                self.startIfNeeded()
                if isBatched {
                    self.batch.append(view, frame, in: bytes, inFlight: inFlight, now: now)
                } else {
                    self.outgoing.onPublish(view, frame, in: bytes, isPaused: self.isPaused, &self.effects)
                    self.batch.onSent(inFlight: self.outgoing.handshakes.count, now: now)
                }
            case .pubRel:
                let packetID: UInt16 = try SpliceAck(frame, in: bytes, version: .v5).packetID
                if self.phase == .starting { self.requests.localPacketID = packetID }
                self.startIfNeeded()
                self.strays.forget(packetID)
                self.outgoing.handshakes.onRelease(packetID, &self.effects)
            case .pubAck, .pubRec, .pubComp:
                self.incoming.onAcknowledgement(try SpliceAck(frame, in: bytes, version: .v5), &self.effects)
            case .pingResp:
                self.startIfNeeded()
            case .disconnect:
                // A local DISCONNECT replaces any other ending, because the shell must learn of a takeover.
                self.effects.ending = .localDisconnected(Self.disconnect(frame, in: bytes).reason)
                return offset
            default:
                let packet: Packet = try PacketDecoder.decode(frame, in: bytes, version: .v5, from: .server)
                self.effects.notices.append(.localPacket(packet))
            }
        }
        return offset
    }

    /// Processes the remote broker's packets, and returns the offset of the next one. Reading continues after a failed
    /// message, since each acknowledgement that follows it prevents a duplicate.
    private mutating func readRemote(_ bytes: RawSpan) throws(ProtocolError) -> Int {
        var offset: Int = 0
        while offset < bytes.byteCount {
            let frame: Frame?
            do throws(ProtocolError) {
                frame = try FrameScanner.next(
                    in: bytes,
                    from: offset,
                    maximumPacketSize: self.incoming.bufferedPacketSize
                )
            } catch {
                guard error.reason == .packetTooLarge else { throw error }
                guard let prefix = try PublishPrefix.read(bytes, at: offset) else { break }
                if self.acceptsMessages { self.incoming.onOversize(prefix, in: bytes, &self.effects) }
                offset += prefix.size
                continue
            }
            guard let frame else { break }
            offset = frame.end
            try self.onRemotePacket(frame, in: bytes)
        }
        return offset
    }

    private mutating func onRemotePacket(_ frame: Frame, in bytes: RawSpan) throws(ProtocolError) {
        switch frame.type {
        case .publish:
            let isAtMostOnce: Bool = frame.firstByte & 0b110 == 0
            if !self.isRemoteWritable && !isAtMostOnce { self.responsesWhileFull += 1 }
            if self.acceptsMessages || isAtMostOnce { try self.incoming.onPublish(frame, in: bytes, &self.effects) }
        case .pubAck, .pubRec, .pubRel, .pubComp:
            if !self.isRemoteWritable { self.responsesWhileFull += 1 }
            self.onRemoteAck(try SpliceAck(frame, in: bytes, version: self.effects.version))
        case .disconnect:
            guard self.effects.ending == nil else { return }
            let packet: Disconnect = Self.disconnect(frame, in: bytes)
            if packet.reason.mayBlameMessage { self.onSuspiciousClose() }
            if packet.reason.requestsThrottling {
                self.effects.throttling = packet.reason
                return self.effects.end(.throttled(packet.reason))
            }
            self.effects.end(.remoteDisconnected(packet))
        default:
            switch try PacketDecoder.decode(frame, in: bytes, version: self.effects.version, from: .server) {
            case .subAck(let ack):
                for filter in self.requests.filtersWithRetained(grantedBy: ack) {
                    self.incoming.refresh.onGranted(filter, now: self.effects.now)
                }
                self.requests.onAcknowledgement(.subAck, ack.packetID, ack.reasons, &self.outgoing, &self.effects)
            case .unsubAck(let ack):
                self.requests.onAcknowledgement(.unsubAck, ack.packetID, ack.reasons, &self.outgoing, &self.effects)
            case .pingResp:
                self.keepAlive.onPingResponse()
                self.compression.onPingResponse()
                self.outgoing.confirmation.onPingResponse(self.keepAlive.acknowledgedPings, &self.effects)
                if self.outgoing.trialProbe == .sent(ping: self.keepAlive.acknowledgedPings) {
                    self.outgoing.trialProbe = .unsent
                    self.effects.updateRefusals { $0.onTrialPassed() }
                }
                if self.outgoing.probe == .sent(ping: self.keepAlive.acknowledgedPings) {
                    self.outgoing.probe = .responded
                }
            default:
                self.effects.end(.remoteProtocolError("unexpected CONNACK or AUTH"))
            }
        }
    }

    private mutating func onRemoteAck(_ ack: SpliceAck) {
        if ack.kind == .pubRel { return self.incoming.onRelease(ack.packetID, &self.effects) }
        if self.phase == .sweeping && ack.kind == .pubComp && self.sweep?.onComplete(ack.packetID) == true {
            self.phaseDeadline = self.effects.now + self.outgoing.handshakes.timeout
            return
        }
        if self.outgoing.handshakes.onAcknowledgement(ack, &self.effects) { return }
        if ack.kind == .pubAck {
            self.requests.onAcknowledgement(.pubAck, ack.packetID, [ack.reason], &self.outgoing, &self.effects)
        } else if ack.kind == .pubRec && !ack.reason.isError {
            self.strays.onReceipt(ack.packetID, &self.effects)
        }
    }

    private mutating func onSuspiciousClose() {
        self.outgoing.handshakes.onSuspiciousClose(&self.effects)
        let hasPending: Bool = self.requests.hasPending
        let now: NIODeadline = self.effects.now
        if self.effects.updateRefusals({ $0.onClose(hasPendingRequest: hasPending, now: now) }) {
            self.effects.memory.suspectsMessage = true
        }
    }

    /// Reads even an invalid DISCONNECT: the connection ends anyway, and the reason determines how to continue.
    private static func disconnect(_ frame: Frame, in bytes: RawSpan) -> Disconnect {
        if case .disconnect(let packet)? = try? PacketDecoder.decode(frame, in: bytes, version: .v5, from: .server) {
            return packet
        }
        guard frame.end > frame.bodyStart else { return Disconnect() }
        return Disconnect(reason: ReasonCode(rawValue: bytes.checkedByte(at: frame.bodyStart)))
    }

    // MARK: Progress

    private var isSweeping: Bool { self.sweep?.isFinished == false || self.compression.isPending }
    private var isStopping: Bool { self.phase == .draining || self.phase == .closing }
    private var isActive: Bool { !self.isStopping && self.effects.ending == nil }
    private var acceptsMessages: Bool { self.isActive && !self.incoming.isBlocked }
    private var awaitsLocalAck: Bool {
        self.outgoing.handshakes.awaitedReleases > 0 || self.incoming.unacknowledged > 0
    }
    private var isPaused: Bool {
        !self.isActive || !self.isRemoteWritable || self.phase == .sweeping || self.requests.isTrialDue
    }

    private mutating func continueSweeping() {
        self.sweep?.write(into: &self.effects.remote.buffer)
        guard !self.isSweeping else { return }
        self.phase = .starting
        self.phaseDeadline = self.effects.now + Self.phaseTimeout
        // The response ends the starting phase if nothing is queued.
        ShortPackets.writePingReq(into: &self.effects.local)
    }

    private mutating func startIfNeeded() {
        guard self.phase == .starting else { return }
        self.phase = .running
        self.effects.memory.refusals.onConnected(now: self.effects.now)
        self.phaseDeadline = .distantFuture
        // Subscribe before publishing the bridge's connection state, because a remote client may react to that state at
        // once by publishing a command.
        self.requests.subscribeOnce(&self.outgoing, &self.incoming.refresh, &self.effects)
        self.requests.publishState("1", &self.outgoing, &self.effects)
        self.requests.publishHealthIfDue(&self.outgoing, &self.effects)
        self.requests.continueTrials(isRunning: true, &self.outgoing, &self.effects)
    }

    private mutating func beginEvent(at now: NIODeadline) -> Bool {
        self.effects.beginEvent(at: now)
        return self.effects.ending == nil
    }

    private mutating func finishEvent() {
        guard self.effects.ending == nil else { return }
        if self.phase == .sweeping { self.continueSweeping() }
        if self.phase == .running {
            self.effects.memory.refusals.expire(now: self.effects.now)
            self.requests.publishHealthIfDue(&self.outgoing, &self.effects)
        }
        self.requests.continueTrials(isRunning: self.phase == .running, &self.outgoing, &self.effects)
        if !self.batch.isEmpty { self.releaseBatchIfDue() }
        do throws(ProtocolError) {
            try self.outgoing.sendHeld(isPaused: self.isPaused, &self.effects)
        } catch {
            return self.effects.end(.localProtocolError(error.message))
        }
        if self.outgoing.probe == .needed {
            self.keepAlive.ping(&self.effects)
            self.outgoing.probe = .sent(ping: self.keepAlive.sentPings)
        }
        if self.outgoing.trialProbe == .needed {
            self.keepAlive.ping(&self.effects)
            self.outgoing.trialProbe = .sent(ping: self.keepAlive.sentPings)
        }
        self.outgoing.confirmation.pingIfDue(&self.keepAlive, &self.effects)
        self.keepAlive.pingIfDue(&self.effects)
        if self.isStopping { self.continueStopping() }
        if self.incoming.isBlocked { self.continueBlocked() }
        self.startTimeouts(now: self.effects.now)
    }

    private mutating func releaseBatch() {
        self.batch.release(to: &self.outgoing, isPaused: self.isPaused, &self.effects)
    }

    /// A ping costs as many packets as a batch, so a batch is also sent when a ping is due, and replaces it.
    private mutating func releaseBatchIfDue() {
        let (inFlight, now): (Int, NIODeadline) = (self.outgoing.handshakes.count, self.effects.now)
        let isPingDue: Bool = now >= self.keepAlive.nextPing
        // Behind messages that are held for another reason, waiting would save nothing.
        let isBlocked: Bool = self.outgoing.holdsMessages
        guard isPingDue || isBlocked || self.batch.isDue(inFlight: inFlight, window: self.localWindow, now: now) else {
            return
        }
        self.releaseBatch()
        guard isPingDue, self.outgoing.handshakes.count > inFlight else { return }
        self.keepAlive.onPingReplaced(outputEnd: self.effects.remote.end, now: now)
    }

    private mutating func startTimeouts(now: NIODeadline) {
        guard self.isLocalWritable else {
            // The bridge is not reading the remote's responses, so no timeout may run.
            self.outgoing.handshakes.resetTimeout()
            return self.keepAlive.resetTimeout()
        }
        self.outgoing.handshakes.startTimeout(written: self.effects.remote.written, now: now)
        self.keepAlive.startTimeout(written: self.effects.remote.written, now: now)
        let isWaiting: Bool = min(self.outgoing.handshakes.deadline, self.keepAlive.expiry) != .distantFuture
        self.progress.schedule(isWaiting: isWaiting, outputEnd: self.effects.remote.end, now: now)
    }

    private mutating func timeOut(_ ending: SpliceEnding) {
        if self.outgoing.handshakes.bytes > RemoteOutput.unwrittenMax {
            self.effects.memory.timeoutMultiplier = min(
                self.effects.memory.timeoutMultiplier * 2,
                Self.timeoutMultiplierMax
            )
        }
        self.effects.end(ending)
    }

    private mutating func continueRefresh() {
        let now: NIODeadline = self.effects.now
        if self.incoming.refresh.takeEnd(awaitsSubAck: self.requests.awaitsSubAck, now: now) {
            self.effects.notices.append(.retainedReceived)
        }
        guard self.incoming.refresh.takeDueSubscription(now: now), self.isActive else { return }
        guard !self.requests.awaitsSubAck else { return self.incoming.refresh.request(now: now) }
        self.incoming.refresh.onSubscribing(now: now)
        self.requests.resubscribe(&self.outgoing, &self.effects)
    }

    /// Ends the splice after the local broker had no room for an incoming message, but first continues to send for
    /// `blockedTimeout`. The outgoing queue may be what fills the disk. If every connection ended at the first incoming
    /// message, before any acknowledgement arrived, that queue would never drain.
    private mutating func continueBlocked() {
        guard self.phase != .sweeping, self.phase != .starting else { return }
        if self.blockedDeadline == .distantFuture {
            self.blockedDeadline = self.effects.now + (self.outgoing.isSending ? Self.blockedTimeout : .zero)
        }
        if self.effects.now >= self.blockedDeadline { self.effects.end(.localQuotaExceeded) }
    }

    private mutating func continueStopping() {
        let isOverdue: Bool = self.effects.now >= self.phaseDeadline
        if self.phase == .draining {
            guard isOverdue || (self.outgoing.handshakes.count == 0 && self.incoming.unacknowledged == 0) else {
                return
            }
            self.requests.publishState("0", &self.outgoing, &self.effects)
            if let payload = self.handoffHealth {
                self.needsWill = !self.requests.publishLastHealth(payload, &self.outgoing, &self.effects)
            }
            self.phase = .closing
        }
        guard isOverdue || self.outgoing.reservedSlots == 0 else { return }
        // DISCONNECT discards the will.
        if !self.needsWill {
            ShortPackets.writeDisconnect(version: self.effects.version, into: &self.effects.remote.buffer)
        }
        self.effects.end(.stopped)
    }
}
