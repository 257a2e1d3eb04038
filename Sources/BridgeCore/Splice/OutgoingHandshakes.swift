import DequeModule
import NIOCore
import Protocol

/// Follows outgoing messages from their PUBLISH to their last acknowledgement.
struct OutgoingHandshakes {
    private let remoteQoS: QoS
    let timeout: TimeAmount
    private var queue: InflightQueue = InflightQueue()
    /// Unanswered PUBREL packets that followed no PUBLISH on this connection.
    private var separateReleases: Set<UInt16> = []
    private var hasAcceptedMessage: Bool = false
    /// The number and size of unfinished messages.
    private(set) var count: Int = 0
    private(set) var bytes: Int = 0
    /// The number of messages that await the local broker's PUBREL.
    private(set) var awaitedReleases: Int = 0
    /// When the oldest message times out. Acknowledgements of later messages do not postpone this, because the remote
    /// may have silently discarded the oldest.
    private(set) var deadline: NIODeadline = .distantFuture

    init(remoteQoS: QoS, timeout: TimeAmount) {
        self.remoteQoS = remoteQoS
        self.timeout = timeout
    }

    /// Finished entries stay behind an unanswered one until it times out, so the window alone does not bound them.
    var hasRoom: Bool { self.queue.entries.count < 1 << 14 }

    func contains(_ packetID: UInt16) -> Bool { self.queue.index(of: packetID) != nil }

    /// The local broker may release an identifier and reuse it at once. The new message must wait for the PUBCOMP.
    func isReleasing(_ packetID: UInt16) -> Bool {
        !self.separateReleases.isEmpty && self.separateReleases.contains(packetID)
    }

    mutating func onSent(_ view: PublishView, in bytes: RawSpan, qos: QoS, size: Int, outputEnd: Int64) {
        let entry: InflightQueue.Entry = InflightQueue.Entry(
            packetID: view.packetID,
            awaits: qos == .atLeastOnce ? .pubAck : .pubRec,
            qos: view.qos,
            size: size,
            payloadBytes: view.payload.count,
            outputEnd: outputEnd
        )
        self.queue.append(entry, topic: view.topic, in: bytes)
        self.count += 1
        self.bytes += size
    }

    /// Handles a PUBREL of the local broker, which may continue a handshake of an earlier connection.
    mutating func onRelease(_ packetID: UInt16, _ effects: inout SpliceEffects) {
        guard self.remoteQoS == .exactlyOnce else { return effects.sendLocal(.pubComp, packetID) }
        effects.sendRemote(.pubRel, packetID)
        if let index = self.queue.index(of: packetID) {
            if self.queue.entries[index].awaits == .pubRel { self.awaitedReleases -= 1 }
            self.queue.advance(index, to: .pubComp, outputEnd: effects.remote.end)
        } else {
            self.queue.append(InflightQueue.Entry(packetID: packetID, awaits: .pubComp, outputEnd: effects.remote.end))
            self.separateReleases.insert(packetID)
            self.count += 1
        }
    }

    /// Handles a PUBACK, PUBREC or PUBCOMP of the remote broker. Returns false if it belongs to no handshake.
    mutating func onAnswer(_ ack: SpliceAck, _ effects: inout SpliceEffects) -> Bool {
        guard let index = self.queue.index(of: ack.packetID) else { return false }
        let entry: InflightQueue.Entry = self.queue.entries[index]
        // A repeated PUBREC must not be answered before the local broker has stored the first one.
        guard entry.awaits == ack.kind else { return entry.awaits != .pubAck }
        // A PUBREL travels behind later messages, so their acknowledgements show that it is making progress.
        let oldest: InflightQueue.Entry = self.queue.entries[0]
        if index == 0 || entry.outputEnd < oldest.outputEnd { self.resetTimeout() }
        if ack.kind == .pubComp {
            effects.sendLocal(.pubComp, ack.packetID)
            if self.isReleasing(ack.packetID) { self.separateReleases.remove(ack.packetID) }
            self.finish(index)
        } else if ack.reason.isError {
            self.onError(ack.reason, index, &effects)
        } else {
            effects.counts.sent += 1
            effects.memory.poison.onAccepted()
            self.hasAcceptedMessage = true
            self.acknowledge(index, &effects)
        }
        return true
    }

    /// The remote broker closed the connection, possibly because of a message.
    func onSuspiciousClose(_ effects: inout SpliceEffects) {
        let suspects: Deque<InflightQueue.Entry> = self.queue.entries.filter {
            $0.awaits == .pubAck || $0.awaits == .pubRec
        }
        guard let oldest = suspects.first else { return }
        effects.memory.poison.onClose(oldest: oldest.identity, unacknowledged: suspects.count, now: effects.now)
        effects.memory.suspectsMessage = true
    }

    /// A large incoming packet delays acknowledgements, but does not explain one that later ones have overtaken.
    mutating func onLargePacket() {
        let isOvertaken: Bool = self.queue.entries.count > self.count && self.queue.entries.first?.awaits != .pubComp
        if !isOvertaken && self.hasRoom { self.resetTimeout() }
    }

    mutating func resetTimeout() {
        self.deadline = .distantFuture
    }

    /// Starts the oldest message's timeout once its last byte has left.
    mutating func startTimeout(written: Int64, now: NIODeadline) {
        guard self.deadline == .distantFuture, let oldest = self.queue.entries.first else { return }
        if oldest.awaits != .pubRel && oldest.outputEnd <= written { self.deadline = now + self.timeout }
    }

    private mutating func onError(_ reason: ReasonCode, _ index: Int, _ effects: inout SpliceEffects) {
        let entry: InflightQueue.Entry = self.queue.entries[index]
        if reason.requestsThrottling { return effects.end(.throttled(reason)) }
        // If the remote accepts nothing, only its first error counts. Otherwise a brief fault would cost whole windows.
        if !reason.refusesMessage && effects.ending != nil && !self.hasAcceptedMessage { return }
        guard reason.refusesMessage || effects.memory.poison.onError(entry.packetID) else {
            effects.memory.suspectsMessage = true
            return effects.end(.messageFailed(reason))
        }
        self.queue.reject(entry, reason: "the remote broker refused it: \(reason.spliceDescription)", &effects)
        // An identifier that is in use needs a PUBREL, or it would also block a later message.
        self.acknowledge(index, endsHandshake: reason != .packetIdentifierInUse, &effects)
    }

    private mutating func acknowledge(_ index: Int, endsHandshake: Bool = false, _ effects: inout SpliceEffects) {
        let entry: InflightQueue.Entry = self.queue.entries[index]
        effects.memory.poison.onAnswered(entry.identity)
        if entry.qos == .atLeastOnce {
            effects.sendLocal(.pubAck, entry.packetID)
        } else {
            // After a fallback to QoS 1 the remote has nothing to release. An error code prevents the local PUBREL.
            let isFallback: Bool = entry.awaits == .pubAck && self.remoteQoS == .exactlyOnce
            effects.sendLocal(.pubRec, entry.packetID, endsHandshake || isFallback ? .unspecifiedError : .success)
        }
        if entry.awaits == .pubRec && !endsHandshake {
            self.queue.advance(index, to: .pubRel)
            self.awaitedReleases += 1
        } else {
            self.finish(index)
        }
    }

    private mutating func finish(_ index: Int) {
        self.count -= 1
        self.bytes -= self.queue.entries[index].size
        self.queue.advance(index, to: nil)
        while self.queue.popFinished() != nil {}
    }
}
