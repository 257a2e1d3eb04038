import NIOCore
import Protocol
import Support

/// Sends local messages to the remote broker in order and within its limits.
///
/// A message that must wait is held here, so that the acknowledgements behind it can still be read. QoS 0
/// messages are held separately, and overtake the others.
struct OutgoingFlow {
    /// The state of a ping that tests whether the connection is still open. The ping precedes a message that is sent
    /// alone, and its response shows that no earlier packet made the remote broker close the connection.
    enum Probe: Equatable {
        case unsent
        case waiting(until: NIODeadline)
        case needed
        case sent(ping: Int)
        case responded
    }

    /// When more bytes than this are held, the bridge applies backpressure to the local broker.
    private static let heldBytesHigh: Int = 1 << 20
    /// Further QoS 0 messages are rejected while the held ones exceed this many bytes, because no window limits QoS 0.
    private static let heldBytesMax: Int = 4 << 20

    let limits: RemoteLimits
    var handshakes: OutgoingHandshakes
    var rateLimiter: SendRateLimiter = SendRateLimiter()
    var probe: Probe = .unsent
    /// The ping that follows a QoS 0 packet that `RefusalSearch` is testing. Its response serves as the packet's
    /// acknowledgement.
    var trialProbe: Probe = .unsent
    var fallback: QoSFallback = QoSFallback()
    var confirmation: RetainedConfirmation = RetainedConfirmation()
    /// The packet identifiers of the splice's own requests. A message with one of these identifiers must wait.
    var reservedIDs: [UInt16] = []
    /// The number of window slots that the state and health messages occupy.
    var reservedSlots: Int = 0
    private(set) var window: Int = 1
    /// When to try the next held message again.
    private(set) var deadline: NIODeadline = .distantFuture
    private let map: TopicMap
    private let forwardsRetain: Bool
    private let unwrittenMax: Int
    private var rewriter: PublishRewriter
    private var queued: HeldMessages = HeldMessages()
    private var live: HeldMessages = HeldMessages()

    init(plan: BridgePlan, limits: RemoteLimits, memory: SpliceMemory, unwrittenMax: Int) {
        self.limits = limits
        self.unwrittenMax = unwrittenMax
        self.map = plan.rules.outgoing
        self.forwardsRetain = plan.configuration.forwardsRetain
        self.rewriter = PublishRewriter(responses: ResponseTopics(returning: plan.rules.incoming))
        self.handshakes = OutgoingHandshakes(
            remoteQoS: limits.maximumQoS,
            timeout: .seconds(
                Int64(plan.configuration.acknowledgementTimeout.settingSeconds * memory.timeoutMultiplier)
            ),
            longestPause: plan.configuration.maximumRetry.settingTime
        )
        self.apply(memory.throttle)
    }

    var holdsMessages: Bool { !self.queued.isEmpty || !self.live.isEmpty }
    var isSending: Bool { self.holdsMessages || self.handshakes.count > 0 }
    var isIdle: Bool { self.handshakes.count == 0 && self.reservedIDs.isEmpty }
    /// Whether too many QoS 0 messages are held. QoS 1 and 2 messages are already limited by the window.
    var isFull: Bool { self.live.byteCount > Self.heldBytesHigh }
    var hasFreeSlot: Bool { self.handshakes.count + self.reservedSlots < self.window && self.handshakes.hasRoom }

    /// How many messages the local broker may have in flight to the bridge. Held messages do not expire, so a
    /// rate-limited bridge takes only a few seconds' worth from the queue.
    var localWindow: Int {
        if self.queued.byteCount > Self.heldBytesHigh || self.handshakes.refused.isFull { return 1 }
        guard self.handshakes.refused.isEmpty else {
            return min(self.limits.window + self.handshakes.refused.count, RemoteLimits.windowMax)
        }
        return min(self.window, 5 * (self.rateLimiter.messageRate ?? self.window))
    }

    mutating func apply(_ throttle: SpliceThrottle) {
        self.window = throttle.scale(self.limits.window)
        self.rateLimiter.messageRate = (self.limits.messageRate ?? throttle.measuredRate).map(throttle.scale)
        self.rateLimiter.byteRate = self.limits.byteRate.map(throttle.scale)
    }

    mutating func onPublish(
        _ view: PublishView,
        _ frame: Frame,
        in bytes: RawSpan,
        isPaused: Bool,
        _ effects: inout SpliceEffects
    ) {
        let isLive: Bool = view.qos == .atMostOnce
        let isFirst: Bool = isLive ? self.live.isEmpty : self.queued.isEmpty
        if !isPaused && isFirst && self.send(view, in: bytes, &effects) { return }
        guard isLive else { return self.queued.append(frame, in: bytes) }
        guard self.live.byteCount > Self.heldBytesMax else { return self.live.append(frame, in: bytes) }
        let reason: String = "QoS 0 messages are published faster than the bridge can send them"
        effects.reject(topic: bytes.extracting(view.topic), size: frame.end - frame.start, reason: reason)
        if view.retain { self.confirmation.onHandled(now: effects.now) }
    }

    /// Queues previously refused messages for another attempt, ahead of all held messages.
    mutating func onRetry(_ packets: ByteBuffer) {
        self.queued.prepend(packets)
        self.handshakes.refused.awaitsRetry = false
        self.probe = .unsent
    }

    mutating func sendHeld(isPaused: Bool, _ effects: inout SpliceEffects) throws(ProtocolError) {
        self.deadline = .distantFuture
        guard !isPaused && self.holdsMessages else { return }
        // Send queued messages first if none is in flight, so that a flood of QoS 0 messages cannot starve the queue.
        if self.handshakes.count == 0 { try self.sendQueued(&effects) }
        let length: Int = try self.send(from: self.live.packets, &effects)
        self.live.removeFirst(bytes: length)
        try self.sendQueued(&effects)
    }

    private mutating func sendQueued(_ effects: inout SpliceEffects) throws(ProtocolError) {
        let length: Int = try self.send(from: self.queued.packets, &effects)
        self.queued.removeFirst(bytes: length)
    }

    private mutating func send(from buffer: ByteBuffer, _ effects: inout SpliceEffects) throws(ProtocolError) -> Int {
        let bytes: RawSpan = buffer.readableBytesSpan
        var offset: Int = 0
        while let frame = try FrameScanner.next(in: bytes, from: offset, maximumPacketSize: .max) {
            let view: PublishView = try PublishView(frame: frame, in: bytes, version: .v5, from: .server)
            guard self.send(view, in: bytes, &effects) else { break }
            offset = frame.end
        }
        return offset
    }

    /// Sends or rejects a message. Returns false if it must wait.
    private mutating func send(_ view: PublishView, in bytes: RawSpan, _ effects: inout SpliceEffects) -> Bool {
        guard effects.memory.refusals.trial == nil else { return false }
        let identity: PoisonSearch.Identity = .init(packetID: view.packetID, payloadBytes: view.payload.count)
        if view.qos != .atMostOnce {
            let inFlight: Int = self.handshakes.count
            // Write only a little ahead of the socket, because a QoS 0 message cannot overtake bytes that are already
            // written.
            guard inFlight == 0 || effects.remote.unwritten < self.unwrittenMax,
                self.handshakes.refused.admits(view.packetID, inFlight: inFlight, now: effects.now)
            else { return false }
            if !self.handshakes.refused.isFull, effects.memory.poison.skips(identity) {
                self.handshakes.refused.skip(view.packetID, size: view.payload.count, now: effects.now)
                return true
            }
        }
        guard self.forward(view, identity, in: bytes, &effects) else { return false }
        if view.retain && view.qos == .atMostOnce { self.confirmation.onHandled(now: effects.now) }
        return true
    }

    private mutating func forward(
        _ view: PublishView,
        _ identity: PoisonSearch.Identity,
        in bytes: RawSpan,
        _ effects: inout SpliceEffects
    ) -> Bool {
        var qos: QoS = min(view.qos, self.limits.maximumQoS)
        if qos == .exactlyOnce {
            guard let lowers = self.fallback.lowers(view.packetID, isIdle: self.handshakes.count == 0) else {
                return false
            }
            if lowers { qos = .atLeastOnce }
        }
        if qos != .atMostOnce && (!self.hasFreeSlot || self.reservedIDs.contains(view.packetID)) { return false }
        if self.handshakes.isReleasing(view.packetID) { return false }
        let hash: UInt64 = LoopDetector.hash(of: view, in: bytes)
        if effects.memory.outgoingLoops.hasReturned(view, in: bytes, hash: hash, now: effects.now) {
            effects.discardLooping(topic: bytes.extracting(view.topic))
            self.handshakes.refused.forget(view.packetID)
            Self.acknowledge(view, &effects)
            return true
        }
        let matches: Bool = self.map.map(bytes.extracting(view.topic), into: &self.rewriter.topic) != nil
        self.rewriter.setProperties(
            of: view,
            in: bytes,
            adding: effects.memory.outgoingLoops.mark(for: hash, now: effects.now)
        )
        let header: PublishHeader = PublishHeader(
            version: effects.version,
            qos: qos,
            dup: view.dup && qos != .atMostOnce,
            retain: view.retain && self.forwardsRetain && self.limits.allowsRetain(on: self.rewriter.topic),
            packetID: view.packetID,
            messageExpiryInterval: view.messageExpiryInterval
        )
        let size: Int = self.rewriter.fit(view, with: header, within: self.limits.packetSize)
        let isRepeated: Bool = view.retain && view.qos == .atMostOnce
        let trial: NIODeadline? =
            isRepeated ? effects.memory.refusals.trialTime(of: .retained(self.rewriter.topic)) : nil
        let isWithheld: Bool = trial.map { $0 > effects.now } ?? false
        let rejectionReason: String? =
            isWithheld
            ? PoisonSearch.closesConnection
            : Self.rejectionReason(on: identity, topic: bytes.extracting(view.topic), &effects)
        if let reason: String = self.rejection(of: view, matches: matches, size: size) ?? rejectionReason {
            self.reject(view, identity, in: bytes, size: size, reason: reason, &effects)
            return true
        }
        if trial != nil && !self.isIdle { return false }
        guard self.admits(identity, qos: qos, size: size, &effects) else { return false }
        if trial != nil {
            effects.memory.refusals.beginTrial(of: .retained(self.rewriter.topic), now: effects.now)
            self.trialProbe = .needed
        } else if isRepeated {
            effects.memory.refusals.onSentUnconfirmed(now: effects.now)
        }
        self.fallback.onSent(view.packetID)
        if !view.dup { effects.memory.outgoingLoops.onForwarded(hash, now: effects.now) }
        self.rewriter.write(view, in: bytes, with: header, into: &effects.remote.buffer)
        self.rateLimiter.onSent(size: size, now: effects.now)
        if view.qos != .atMostOnce { self.probe = .unsent }
        if qos == .atMostOnce {
            effects.counts.sent += 1
            Self.acknowledge(view, &effects)
        } else {
            self.handshakes.onSent(view, in: bytes, qos: qos, size: size, outputEnd: effects.remote.end)
        }
        return true
    }

    /// Why the message must not be sent, based on earlier connections; nil if it may be sent.
    private static func rejectionReason(
        on message: PoisonSearch.Identity,
        topic: RawSpan,
        _ effects: inout SpliceEffects
    ) -> String? {
        let rejectionReason: String? = effects.memory.poison.rejectionReason(on: message)
        guard rejectionReason != nil || !effects.memory.refusedTopics.isEmpty,
            topic.byteCount < InflightQueue.topicBytesMax
        else {
            return rejectionReason
        }
        // The bytes are copied inside the closure.
        let name: [UInt8] = topic.withUnsafeBytes { [UInt8]($0) }
        let now: NIODeadline = effects.now
        if rejectionReason == PoisonSearch.closesConnection {
            effects.memory.refusedTopics.onIdentified(topic: name, payloadBytes: message.payloadBytes, now: now)
        }
        let isWithheld: Bool = effects.memory.refusedTopics.withholds(
            topic: name,
            payloadBytes: message.payloadBytes,
            now: now
        )
        return rejectionReason ?? (isWithheld ? RefusedTopics.reason : nil)
    }

    private func rejection(of view: PublishView, matches: Bool, size: Int) -> String? {
        if !matches { return "it no longer matches an outgoing rule" }
        if !self.rewriter.hasValidTopic { return "the remote topic is empty or too long" }
        return self.limits.violation(topic: self.rewriter.topic, payloadBytes: view.payload.count, packetBytes: size)
    }

    private mutating func reject(
        _ view: PublishView,
        _ identity: PoisonSearch.Identity,
        in bytes: RawSpan,
        size: Int,
        reason: String,
        _ effects: inout SpliceEffects
    ) {
        effects.reject(topic: bytes.extracting(view.topic), size: size, reason: reason)
        guard view.qos != .atMostOnce else { return }
        effects.memory.poison.onRejected(identity)
        self.handshakes.refused.forget(view.packetID)
        // For QoS 2, a successful PUBREC makes the local broker send PUBREL. That PUBREL is needed because an earlier
        // connection may have left the identifier at the remote broker.
        let ack: Ack = Ack(view.qos == .atLeastOnce ? .pubAck : .pubRec, packetID: view.packetID)
        effects.addDeadLetter(ack, reason: reason)
    }

    private mutating func admits(
        _ message: PoisonSearch.Identity,
        qos: QoS,
        size: Int,
        _ effects: inout SpliceEffects
    ) -> Bool {
        if effects.memory.poison.sendsSingly {
            guard self.handshakes.count == 0 else { return false }
            if qos != .atMostOnce && self.probe != .responded {
                if self.probe == .unsent {
                    self.probe = .waiting(until: effects.memory.poison.beginTrial(of: message, now: effects.now))
                }
                if case .waiting(let end) = self.probe {
                    if effects.now < end { self.deadline = end } else { self.probe = .needed }
                }
                return false
            }
        }
        // A message that exceeds the limit by itself is sent alone.
        let inflightBytes: Int = self.handshakes.bytes
        if qos != .atMostOnce && inflightBytes > 0 && inflightBytes + size > self.limits.inflightBytes { return false }
        guard let later = self.rateLimiter.delay(forSize: size, now: effects.now) else { return true }
        self.deadline = later
        return false
    }

    /// Responds to the local broker for a message that the remote broker will not acknowledge.
    private static func acknowledge(_ view: PublishView, _ effects: inout SpliceEffects) {
        switch view.qos {
        case .atMostOnce: break
        case .atLeastOnce: effects.sendLocal(.pubAck, view.packetID)
        case .exactlyOnce: effects.sendLocal(.pubRec, view.packetID)
        }
    }
}
