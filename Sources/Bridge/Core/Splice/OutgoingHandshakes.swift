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
    var refused: RefusedMessages
    /// The message that the latest response refused, if any. Some brokers close the connection after a refusal.
    private var lastRefusal: (message: PoisonSearch.Identity, time: NIODeadline)?
    /// The position in the output after the latest accepted message.
    private var acceptedEnd: Int64 = 0
    /// The number and size of unfinished messages.
    private(set) var count: Int = 0
    private(set) var bytes: Int = 0
    /// The number of messages that await the local broker's PUBREL.
    private(set) var awaitedReleases: Int = 0
    /// When the oldest message times out. Acknowledgements of later messages do not postpone this deadline, because the
    /// remote may have silently discarded the oldest message.
    private(set) var deadline: NIODeadline = .distantFuture

    init(remoteQoS: QoS, timeout: TimeAmount, longestPause: TimeAmount) {
        self.refused = RefusedMessages(longestPause: longestPause)
        self.remoteQoS = remoteQoS
        self.timeout = timeout
    }

    /// Whether the queue has room for another entry. Finished entries stay in the queue behind an unanswered one until
    /// it times out, so the window alone does not bound their number.
    var hasRoom: Bool { self.queue.entries.count < 1 << 14 }

    func contains(_ packetID: UInt16) -> Bool {
        self.queue.index(of: packetID) != nil || self.refused.contains(packetID)
    }

    /// Whether a PUBREL with this identifier still awaits its PUBCOMP. The local broker may release an identifier and
    /// reuse it at once, and the new message must then wait for that PUBCOMP.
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
    mutating func onAcknowledgement(_ ack: SpliceAck, _ effects: inout SpliceEffects) -> Bool {
        guard let index = self.queue.index(of: ack.packetID) else { return false }
        let entry: InflightQueue.Entry = self.queue.entries[index]
        // A repeated PUBREC must not be acknowledged before the local broker has stored the first one.
        guard entry.awaits == ack.kind else { return entry.awaits != .pubAck }
        // The oldest message's PUBREL may have been written after later messages. Their acknowledgements then show that
        // the PUBREL is making progress, so they restart its timeout.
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
            effects.memory.poison.onAccepted(entry.identity)
            let (isSearching, now): (Bool, NIODeadline) = (effects.memory.poison.sendsSingly, effects.now)
            if isSearching || !effects.memory.refusedTopics.isEmpty {
                effects.memory.refusedTopics.onAccepted(
                    topic: self.queue.topic(of: entry),
                    isSearching: isSearching,
                    now: now
                )
            }
            if effects.memory.stall != nil { effects.setStall(nil) }
            effects.memory.timeoutMultiplier = 1
            self.lastRefusal = nil
            self.acceptedEnd = max(self.acceptedEnd, entry.outputEnd)
            self.refused.onAccepted(entry.packetID, &effects)
            self.acknowledge(index, &effects)
        }
        return true
    }

    /// The remote broker closed the connection, possibly because of a message.
    func onSuspiciousClose(_ effects: inout SpliceEffects) {
        let suspects: Deque<InflightQueue.Entry> = self.unacknowledged
        if let (message, time) = self.lastRefusal, effects.now < time + PoisonSearch.reactionTime {
            effects.memory.poison.onClose(afterRefusalOf: message, now: effects.now)
        } else if let oldest = suspects.first {
            effects.memory.poison.onClose(oldest: oldest.identity, unacknowledged: suspects.count, now: effects.now)
        } else {
            return
        }
        effects.memory.suspectsMessage = true
        guard effects.memory.poison.seeksWitness else { return }
        let settings: String =
            suspects.first?.awaits == .pubRec ? "quota, its ACL and that it supports QoS 2" : "quota and ACL"
        effects.setStall("the remote broker closes the connection on messages; they stay queued; check its \(settings)")
    }

    /// The connection has timed out, possibly because the remote broker ignores a message.
    func onTimeout(_ effects: inout SpliceEffects) {
        for entry in self.unacknowledged {
            effects.memory.poison.onTimeout(of: entry.identity, isOvertaken: entry.outputEnd < self.acceptedEnd)
        }
    }

    private var unacknowledged: Deque<InflightQueue.Entry> {
        self.queue.entries.filter { $0.awaits == .pubAck || $0.awaits == .pubRec }
    }

    /// TCP has delivered more output, beyond `position`. Restarts the timeout if the oldest message was still in
    /// transit.
    mutating func onTransmitted(from position: Int64) {
        if let oldest = self.queue.entries.first, oldest.outputEnd > position { self.resetTimeout() }
    }

    /// Restarts the timeout, because a large incoming packet delays acknowledgements. The timeout is not restarted if
    /// later messages have been acknowledged before the oldest one.
    mutating func onLargePacket() {
        let isOvertaken: Bool = self.queue.entries.count > self.count && self.queue.entries.first?.awaits != .pubComp
        if !isOvertaken && self.hasRoom { self.resetTimeout() }
    }

    mutating func resetTimeout() {
        self.deadline = .distantFuture
    }

    /// Starts the oldest message's timeout once the message's last byte has been written to the socket.
    mutating func startTimeout(written: Int64, now: NIODeadline) {
        guard self.deadline == .distantFuture, let oldest = self.queue.entries.first else { return }
        if oldest.awaits != .pubRel && oldest.outputEnd <= written { self.deadline = now + self.timeout }
    }

    private mutating func onError(_ reason: ReasonCode, _ index: Int, _ effects: inout SpliceEffects) {
        let entry: InflightQueue.Entry = self.queue.entries[index]
        self.lastRefusal = reason.strikesToBlame == nil ? nil : (entry.identity, effects.now)
        if self.refused.onRefused(entry.packetID, size: entry.size, reason, &effects) {
            self.lastRefusal = nil
            let text: String = "the remote broker refused it: \(reason.spliceDescription)"
            self.queue.reject(entry, reason: text, &effects)
            effects.memory.poison.onRejected(entry.identity)
            // An error code in the PUBREC prevents the local broker's PUBREL. An identifier that the remote reports as
            // in use needs that PUBREL, or the identifier would also block a later message.
            let code: ReasonCode =
                entry.qos == .atLeastOnce || reason == .packetIdentifierInUse ? .success : .unspecifiedError
            let ack: Ack = Ack(entry.qos == .atLeastOnce ? .pubAck : .pubRec, packetID: entry.packetID, reason: code)
            effects.addDeadLetter(ack, reason: text)
        }
        self.finish(index)
    }

    private mutating func acknowledge(_ index: Int, _ effects: inout SpliceEffects) {
        let entry: InflightQueue.Entry = self.queue.entries[index]
        if entry.qos == .atLeastOnce {
            effects.sendLocal(.pubAck, entry.packetID)
        } else {
            // After a fallback to QoS 1 the remote has nothing to release. An error code prevents the local PUBREL.
            let isFallback: Bool = entry.awaits == .pubAck && self.remoteQoS == .exactlyOnce
            effects.sendLocal(.pubRec, entry.packetID, isFallback ? .unspecifiedError : .success)
        }
        if entry.awaits == .pubRec {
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
