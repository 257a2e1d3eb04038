import NIOCore
import Protocol

/// Sends local messages to the remote broker in order and within its limits.
///
/// A message that must wait is held here, so that the acknowledgements behind it can still be read.
struct OutgoingFlow {
    /// The ping that precedes a message that is sent singly. Its answer shows that no earlier packet causes a close.
    enum Probe: Equatable {
        case unsent
        case waiting(until: NIODeadline)
        case needed
        case sent(ping: Int)
        case answered
    }

    /// Beyond this, the local broker is asked to wait.
    private static let heldBytesHigh: Int = 1 << 20
    /// Beyond this, QoS 0 messages are rejected, since no window limits them.
    private static let heldBytesMax: Int = 4 << 20

    let limits: RemoteLimits
    var handshakes: OutgoingHandshakes
    var pacer: SendPacer = SendPacer()
    var probe: Probe = .unsent
    /// The ping that follows a QoS 0 packet on trial, in place of an acknowledgement.
    var trialProbe: Probe = .unsent
    var fallback: QoSFallback = QoSFallback()
    /// Identifiers of the splice's own packets. A message with one of them waits.
    var reservedIDs: [UInt16] = []
    /// The part of the window that the state topic occupies.
    var reservedSlots: Int = 0
    private(set) var window: Int = 1
    /// When to try the next held message again.
    private(set) var deadline: NIODeadline = .distantFuture
    private let map: TopicMap
    private let forwardsRetain: Bool
    private var rewriter: PublishRewriter = PublishRewriter()
    private var held: ByteBuffer = ByteBuffer()

    init(plan: BridgePlan, limits: RemoteLimits, throttle: SpliceThrottle) {
        self.limits = limits
        self.map = plan.rules.outgoing
        self.forwardsRetain = plan.configuration.forwardsRetain && limits.allowsRetain
        self.handshakes = OutgoingHandshakes(
            remoteQoS: limits.maximumQoS,
            timeout: .seconds(Int64(plan.configuration.acknowledgementTimeoutSeconds))
        )
        self.apply(throttle)
    }

    var holdsMessages: Bool { self.held.readableBytes > 0 }
    var isIdle: Bool { self.handshakes.count == 0 && self.reservedIDs.isEmpty }
    var isFull: Bool { self.held.readableBytes > Self.heldBytesHigh }
    var hasFreeSlot: Bool { self.handshakes.count + self.reservedSlots < self.window && self.handshakes.hasRoom }

    /// Held messages do not expire, so a rate-limited bridge takes only a few seconds' worth from the queue.
    var localWindow: Int { self.isFull ? 1 : min(self.window, 5 * (self.pacer.messageRate ?? self.window)) }

    mutating func apply(_ throttle: SpliceThrottle) {
        self.window = throttle.scale(self.limits.window)
        self.pacer.messageRate = (self.limits.messageRate ?? throttle.measuredRate).map(throttle.scale)
        self.pacer.byteRate = self.limits.byteRate.map(throttle.scale)
    }

    mutating func onPublish(
        _ view: PublishView,
        _ frame: Frame,
        in bytes: RawSpan,
        isPaused: Bool,
        _ effects: inout SpliceEffects
    ) {
        if !isPaused && !self.holdsMessages && self.send(view, in: bytes, &effects) { return }
        if view.qos == .atMostOnce && self.held.readableBytes > Self.heldBytesMax {
            let reason: String = "QoS 0 messages are published faster than the bridge can send them"
            return effects.reject(topic: bytes.extracting(view.topic), size: frame.end - frame.start, reason: reason)
        }
        self.held.writeRange(frame.start..<frame.end, of: bytes)
    }

    mutating func sendHeld(isPaused: Bool, _ effects: inout SpliceEffects) throws(ProtocolError) {
        self.deadline = .distantFuture
        guard !isPaused && self.holdsMessages else { return }
        let length: Int = try self.send(from: self.held, &effects)
        self.held.moveReaderIndex(forwardBy: length)
        self.held.reclaimReadBytes()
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
        var qos: QoS = min(view.qos, self.limits.maximumQoS)
        if qos == .exactlyOnce {
            guard let lowers = self.fallback.lowers(view.packetID, isIdle: self.handshakes.count == 0) else {
                return false
            }
            if lowers { qos = .atLeastOnce }
        }
        if qos != .atMostOnce && (!self.hasFreeSlot || self.reservedIDs.contains(view.packetID)) { return false }
        if self.handshakes.isReleasing(view.packetID) { return false }
        let header: PublishHeader = PublishHeader(
            version: effects.version,
            qos: qos,
            dup: view.dup && qos != .atMostOnce,
            retain: view.retain && self.forwardsRetain,
            packetID: view.packetID,
            messageExpiryInterval: view.messageExpiryInterval
        )
        let matches: Bool = self.map.map(bytes.extracting(view.topic), into: &self.rewriter.topic) != nil
        let size: Int = self.rewriter.size(of: view, with: header)
        let identity: PoisonSearch.Identity = .init(packetID: view.packetID, payloadBytes: view.payload.count)
        let isPoison: Bool = effects.memory.poison.isPoison(identity)
        let isRepeated: Bool = view.retain && view.qos == .atMostOnce
        let trial: NIODeadline? =
            isRepeated ? effects.memory.refusals.trialTime(of: .retained(self.rewriter.topic)) : nil
        let isWithheld: Bool = trial.map { $0 > effects.now } ?? false
        if let reason = self.rejection(matches: matches, size: size, isPoison: isPoison || isWithheld) {
            effects.reject(topic: bytes.extracting(view.topic), size: size, reason: reason)
            effects.memory.poison.onRejected(identity)
            // QoS 2 continues with a PUBREL, because an earlier connection may have left the identifier at the remote.
            Self.acknowledge(view, &effects)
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
        self.rewriter.write(view, in: bytes, with: header, into: &effects.remote.buffer)
        self.pacer.onSent(size: size, now: effects.now)
        self.probe = .unsent
        if qos == .atMostOnce {
            effects.counts.sent += 1
            Self.acknowledge(view, &effects)
        } else {
            self.handshakes.onSent(view, in: bytes, qos: qos, size: size, outputEnd: effects.remote.end)
        }
        return true
    }

    private func rejection(matches: Bool, size: Int, isPoison: Bool) -> String? {
        if !matches { return "it no longer matches an outgoing rule" }
        if !self.rewriter.hasValidTopic { return "the remote topic is empty or too long" }
        if size > self.limits.packetSize {
            return "it is too large: the remote's maximum packet size is \(self.limits.packetSize) bytes"
        }
        if let levels = self.limits.topicLevels, self.rewriter.topicLevels > levels {
            return "the remote topic has more than \(levels) levels"
        }
        return isPoison ? "the remote broker closes the connection on receiving it; check its ACL and size limit" : nil
    }

    private mutating func admits(
        _ message: PoisonSearch.Identity,
        qos: QoS,
        size: Int,
        _ effects: inout SpliceEffects
    ) -> Bool {
        if effects.memory.poison.sendsSingly {
            guard self.handshakes.count == 0 else { return false }
            if qos != .atMostOnce && self.probe != .answered {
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
        guard let later = self.pacer.delay(forSize: size, now: effects.now) else { return true }
        self.deadline = later
        return false
    }

    /// Answers the local broker for a message that the remote broker will not acknowledge.
    private static func acknowledge(_ view: PublishView, _ effects: inout SpliceEffects) {
        switch view.qos {
        case .atMostOnce: break
        case .atLeastOnce: effects.sendLocal(.pubAck, view.packetID)
        case .exactlyOnce: effects.sendLocal(.pubRec, view.packetID)
        }
    }
}
