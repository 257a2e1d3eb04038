import DequeModule
import NIOCore
import Protocol

/// Forwards remote messages to the local broker, and its acknowledgements back.
///
/// There is no receive maximum, because mosquitto exceeds it after reconnecting. Acknowledgements of dropped messages
/// wait for those of earlier messages [MQTT-4.6.0-2], [MQTT-4.6.0-3].
struct IncomingFlow {
    private static let tooLarge: String = "the incoming message exceeds this node's maximum packet size"

    private let map: TopicMap
    private let packetSize: Int
    private let allowsRetain: Bool
    private var rewriter: PublishRewriter
    var refresh: RetainedRefresh = RetainedRefresh()
    /// One queue for QoS 1 and one for QoS 2, which the local broker may acknowledge at different speeds.
    private var queues: [InflightQueue] = [InflightQueue(), InflightQueue()]
    private var completions: CompletionOrder = CompletionOrder()
    /// The local broker had no room for a message, which the remote broker resends only on a new connection.
    private(set) var isBlocked: Bool = false

    init(plan: BridgePlan, setup: SpliceSetup) {
        let announced: Properties = setup.local.properties
        self.map = plan.rules.incoming
        self.rewriter = PublishRewriter(responses: ResponseTopics(returning: plan.rules.outgoing))
        self.packetSize = min(Int(clamping: announced.maximumPacketSize ?? .max), FrameScanner.packetSizeMax)
        self.allowsRetain = announced.retainAvailable ?? true
    }

    /// The number of packets whose responses depend on the local broker.
    var unacknowledged: Int { self.queues[0].entries.count + self.queues[1].entries.count + self.completions.releases }

    /// The size of the largest packet that is buffered. It exceeds the local limit by a margin, because a rule may
    /// shorten the topic.
    var bufferedPacketSize: Int { self.packetSize + TopicName.bytesMax }

    mutating func onPublish(_ frame: Frame, in bytes: RawSpan, _ effects: inout SpliceEffects) throws(ProtocolError) {
        let view: PublishView
        do throws(ProtocolError) {
            view = try PublishView(frame: frame, in: bytes, version: effects.version, from: .server)
        } catch {
            // Reject only the message, because brokers forward properties that they have not validated. If the bridge
            // closed the connection instead, the remote broker would resend the message forever.
            guard let prefix = try PublishPrefix.read(bytes, at: frame.start) else { throw error }
            return self.reject(prefix, in: bytes, "the incoming message is invalid: \(error.message)", &effects)
        }
        guard view.topicAlias == 0 else { return effects.end(.remoteProtocolError("unexpected topic alias")) }
        if view.qos == .exactlyOnce { self.completions.onPublish(view.packetID) }
        let isStored: Bool = self.refresh.onPublish(view, in: bytes, now: effects.now) && self.allowsRetain
        guard self.map.map(bytes.extracting(view.topic), into: &self.rewriter.topic) != nil else {
            return self.drop(view.packetID, view.qos, &effects)
        }
        let hash: UInt64 = LoopDetector.hash(of: view, in: bytes)
        if !isStored, effects.memory.incomingLoops.hasReturned(view, in: bytes, hash: hash, now: effects.now) {
            effects.discardLooping(topic: bytes.extracting(view.topic))
            return self.drop(view.packetID, view.qos, &effects)
        }
        self.rewriter.setProperties(
            of: view,
            in: bytes,
            adding: effects.memory.incomingLoops.mark(for: hash, now: effects.now)
        )
        if !view.dup, !isStored { effects.memory.incomingLoops.onForwarded(hash, now: effects.now) }
        let header: PublishHeader = PublishHeader(
            version: .v5,
            qos: view.qos,
            dup: view.dup,
            retain: view.retain && self.allowsRetain,
            packetID: view.packetID,
            messageExpiryInterval: view.messageExpiryInterval,
            // The local broker treats any topic alias as an instruction to compare the message with its own retained
            // message.
            topicAlias: isStored ? 1 : 0
        )
        let size: Int = self.rewriter.fit(view, with: header, within: self.packetSize)
        guard self.rewriter.hasValidTopic, size <= self.packetSize else {
            let reason: String = self.rewriter.hasValidTopic ? Self.tooLarge : "the local topic is empty or too long"
            effects.reject(topic: bytes.extracting(view.topic), size: size, reason: reason)
            return self.drop(view.packetID, view.qos, &effects)
        }
        self.rewriter.write(view, in: bytes, with: header, into: &effects.local)
        if view.qos == .atMostOnce {
            effects.counts.received += 1
        } else {
            let kind: AckKind = view.qos == .atLeastOnce ? .pubAck : .pubRec
            let entry: InflightQueue.Entry = InflightQueue.Entry(packetID: view.packetID, awaits: kind, size: size)
            self.queues[Self.queue(kind)].append(entry, topic: view.topic, in: bytes)
        }
    }

    mutating func onOversize(_ prefix: PublishPrefix, in bytes: RawSpan, _ effects: inout SpliceEffects) {
        self.reject(prefix, in: bytes, Self.tooLarge, &effects)
    }

    /// Every PUBREL is forwarded, because the local session may know its identifier from an earlier connection.
    mutating func onRelease(_ packetID: UInt16, _ effects: inout SpliceEffects) {
        self.completions.onRelease(packetID)
        effects.sendLocal(.pubRel, packetID)
    }

    /// Handles a PUBACK, PUBREC or PUBCOMP of the local broker.
    mutating func onAcknowledgement(_ ack: SpliceAck, _ effects: inout SpliceEffects) {
        if ack.kind == .pubComp { return self.completions.onComplete(ack.packetID, &effects) }
        let queue: Int = Self.queue(ack.kind)
        guard let index = self.queues[queue].index(of: ack.packetID) else { return }
        if ack.reason == .quotaExceeded {
            self.isBlocked = true
            return
        }
        if ack.reason.isError {
            self.queues[queue].reject(
                self.queues[queue].entries[index],
                reason: "this node refused the incoming message: \(ack.reason.spliceDescription)",
                &effects
            )
        } else {
            effects.counts.received += 1
        }
        self.queues[queue].advance(index, to: nil)
        self.acknowledgeFinished(ack.kind, &effects)
    }

    private mutating func reject(
        _ prefix: PublishPrefix,
        in bytes: RawSpan,
        _ reason: String,
        _ effects: inout SpliceEffects
    ) {
        effects.reject(topic: bytes.extracting(prefix.topic), size: prefix.size, reason: reason)
        self.drop(prefix.packetID, prefix.qos, &effects)
    }

    private mutating func drop(_ packetID: UInt16, _ qos: QoS, _ effects: inout SpliceEffects) {
        guard qos != .atMostOnce else { return }
        let kind: AckKind = qos == .atLeastOnce ? .pubAck : .pubRec
        self.queues[Self.queue(kind)].append(InflightQueue.Entry(packetID: packetID, awaits: nil))
        self.acknowledgeFinished(kind, &effects)
    }

    private mutating func acknowledgeFinished(_ kind: AckKind, _ effects: inout SpliceEffects) {
        while let packetID = self.queues[Self.queue(kind)].popFinished() { effects.sendRemote(kind, packetID) }
    }

    private static func queue(_ kind: AckKind) -> Int { kind == .pubAck ? 0 : 1 }
}
