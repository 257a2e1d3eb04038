import DequeModule
package import NIOCore

/// The sending end of a message stream: the messages for one peer that are queued, or sent and not acknowledged.
///
/// A TCP connection can break at any byte, and neither end knows how much the other has processed. A *stream* therefore
/// outlives its connections. The *initiator* of a link has a `LinkSender`, and the *acceptor* a `LinkReceiver`. Each
/// QoS 1 or 2 record and each control message takes the stream's next *sequence number*. The numbers are not
/// transmitted, which saves about four bytes per unbatched message. Instead, both ends count, and each heartbeat
/// verifies the count. QoS 0 records have no number, and are forgotten once sent. All share one queue, so a publisher's
/// messages keep their order whatever their QoS.
///
/// The invariant: the acceptor processes each sequence number once and in order, and the initiator keeps every numbered
/// batch until it is acknowledged. A batch that has been sent is never split or joined, so the acceptor can recognize
/// it.
///
/// ```text
/// initiator                                  acceptor
///   │── batch 1–3, batch 4–5, batch 6 ─────────▶│  processes 1–5, and stores 1–3
///   │             ╳ the connection breaks       │
///   │── hello, same stream ────────────────────▶│
///   │◀──────────────────────── sequence 3 ──────│  the initiator discards 1–3
///   │── position 4, batch 4–5, batch 6 ────────▶│  drops 4–5 as duplicates, and processes 6
///   │◀───────────────── acknowledgement 6 ──────│  once all are stored, where that is required
/// ```
///
/// Failures:
/// - The peer is slow. Above the high-water mark, which is half of the limits, the oldest QoS 0 records are dropped,
///   and publishers get backpressure until the queue is below a quarter. At the limits, new QoS 1 and 2 records are
///   dropped too and counted as lost, unless the outbox bounds them.
/// - The peer is declared dead. Its numbered batches are kept in case it returns (`onPeerAbsent`). Placeholders replace
///   the control messages that are no longer valid, and the records that go to other members of share groups, so that
///   the numbers stay the same.
/// - The peer crashes and restarts. It reports the position that it has stored. That is exact for QoS 2, but can lag
///   behind its acknowledgements for QoS 1. The stream resumes after the higher of the two, which can repeat QoS 1
///   messages.
/// - The two ends disagree about the count. The initiator renumbers its queue in a new stream (`restart`), and the
///   acceptor refuses the old one. Nothing is lost, but unacknowledged messages may be duplicated.
/// - The peer is given up. The queue is dropped and counted (`onPeerLost`).
///
/// A value without I/O or clock. `OutgoingLink` drives it.
package struct LinkSender: Sendable {
    package struct Limits: Hashable, Sendable {
        /// The hard limits for one peer's queue.
        package var bytesMax: Int
        package var messagesMax: Int
        /// The longest record that the peer accepts. Longer ones are dropped and counted.
        package var recordBytesMax: Int
        /// The approximate size limit of a batch, so that no frame occupies the link for long.
        package var batchBytes: Int

        package init(
            bytesMax: Int = 64 << 20,
            messagesMax: Int = 1_000_000,
            recordBytesMax: Int = 16 << 20,
            batchBytes: Int = 256 << 10
        ) {
            self.bytesMax = bytesMax
            self.messagesMax = messagesMax
            self.recordBytesMax = recordBytesMax
            self.batchBytes = batchBytes
        }
    }

    /// What has happened to the messages for this peer since the sender was created.
    package struct Counters: Hashable, Sendable {
        package var sent: UInt64 = 0
        package var resent: UInt64 = 0
        package var acknowledged: UInt64 = 0
        /// QoS 0 messages that were dropped because the queue was full or the peer was gone.
        package var droppedAtMostOnce: UInt64 = 0
        /// QoS 1 and 2 messages that were dropped at the hard limit, or because the peer was given up.
        package var lost: UInt64 = 0
        /// Records that were longer than the peer accepts.
        package var oversized: UInt64 = 0

        package init() {}
    }

    struct Batch: Sendable {
        /// The sequence number of the batch's first numbered record; 0 if the batch has none.
        var first: UInt64
        var wasSent: Bool
        var content: RecordBatch
        /// The value of `taken` at the end of this batch.
        var takenThrough: UInt64
        /// How many of the batch's records were replaced by placeholders.
        var placeholders = 0

        var bytes: Int { self.content.records.readableBytes }
        package var last: UInt64 { self.first + UInt64(self.content.sequenced) - 1 }
    }

    package var limits: Limits
    package private(set) var counters = Counters()
    /// The number of this message stream; see `LinkHello.stream`.
    package private(set) var stream: UInt64
    package private(set) var isCongested = false
    /// The size of all queued and unacknowledged records.
    package private(set) var bytes = 0
    package private(set) var messages = 0

    /// The number of messages that can be dropped: those in unsent batches that have only QoS 0.
    private var droppableMessages = 0
    private var unacknowledged: Deque<Batch> = Deque()
    private var unacknowledgedPeak: Int = 0
    private var unsent: Deque<Batch> = Deque()
    private var unsentPeak: Int = 0
    private var nextSequence: UInt64 = 1
    private var acknowledged: UInt64 = 0

    package init(stream: UInt64, limits: Limits = Limits()) {
        self.stream = stream
        self.limits = limits
    }

    /// How many QoS 1 and 2 records the broker has passed to this sender, including lost ones.
    package private(set) var taken: UInt64 = 0
    /// The number of queued or unacknowledged batches that have sequence numbers.
    private var sequencedBatches = 0
    /// How many of the records counted in `taken`, starting with the first, the peer has received or will never
    /// receive. Publishers need not wait for these records any longer.
    package private(set) var finished: UInt64 = 0

    /// The value of `messages` without any trailing batches of claims and responses, which the peer acknowledges late.
    package var outstandingMessages: Int {
        let last: Int? = self.unacknowledged.lastIndex { !$0.content.isClaimBatch }
        return self.messages - (self.unacknowledged.count - (last.map { $0 + 1 } ?? 0))
    }

    package var hasUnsent: Bool { !self.unsent.isEmpty }

    /// The last sequence number handed out by `next()` on this connection, for the heartbeat.
    package private(set) var lastSentSequence: UInt64 = 0

    // MARK: Enqueuing

    /// Queues the records that the broker has collected for this peer.
    ///
    /// - Parameter isBounded: the caller bounds the QoS 1 and 2 records, so the hard limit does not apply to them.
    /// - Throws: `malformed` if the bytes are not valid records. Nothing is queued from the first invalid one on.
    package mutating func enqueue(_ records: ByteBuffer, isBounded: Bool = false) throws(LinkError) {
        let span = records.readableBytesSpan
        var run = RecordRun()
        var offset = 0
        while offset < span.byteCount {
            let step = try RecordWalk.step(span, at: offset)
            // While QoS 1 and 2 records alone exceed the high-water mark, drop a QoS 0 record at once. If it were
            // queued, it would be the first to be dropped anyway.
            let isUnwanted = step.qos == 0 && self.isSequencedAboveHighWater
            let isTooLong = step.end - offset > self.limits.recordBytesMax
            // While the queue is congested, put QoS 0 records into separate batches, which can be dropped whole.
            let isOtherKind = self.isCongested && run.count > 0 && (step.qos > 0) != (run.sequenced > 0)
            if isUnwanted || isTooLong || isOtherKind || step.end - run.start > self.limits.batchBytes {
                self.append(run, end: offset, of: records, isBounded: isBounded)
                run = RecordRun(start: offset)
            }
            if isUnwanted || isTooLong {
                if isTooLong { self.counters.oversized += 1 } else { self.counters.droppedAtMostOnce += 1 }
                if step.qos > 0 { self.taken += 1 }
                run = RecordRun(start: step.end)
            } else {
                run.count += 1
                if step.qos > 0 { run.sequenced += 1 }
            }
            offset = step.end
        }
        self.append(run, end: offset, of: records, isBounded: isBounded)
        if self.sequencedBatches == 0 { self.finished = self.taken }
    }

    /// A run of records within a buffer.
    private struct RecordRun {
        var start = 0
        var count = 0
        var sequenced = 0
    }

    private mutating func append(_ run: RecordRun, end: Int, of records: ByteBuffer, isBounded: Bool) {
        guard run.count > 0 else { return }
        let index = records.readerIndex + run.start
        guard let slice = records.getSlice(at: index, length: end - run.start) else {
            preconditionFailure("a batch from \(run.start) to \(end) of \(records.readableBytes) bytes")
        }
        let content = RecordBatch(count: run.count, sequenced: run.sequenced, records: slice)
        self.taken += UInt64(run.sequenced)
        if !self.hasRoom(for: run.count, bytes: end - run.start), !isBounded || run.sequenced == 0 {
            self.counters.lost += UInt64(run.sequenced)
            self.counters.droppedAtMostOnce += UInt64(run.count - run.sequenced)
            return
        }
        self.append(content)
        self.dropAboveHighWater()
    }

    /// Queues a control message. Control messages do not count towards the byte limit, because the migrating sessions
    /// bound their total size.
    ///
    /// - Parameter isLasting: whether the message remains valid if the peer is declared dead and then returns.
    package mutating func enqueue(control body: ByteBuffer, isLasting: Bool = false) {
        self.append(RecordBatch(control: body, isLasting: isLasting))
    }

    /// The unsent control messages that remain valid if the peer is declared dead.
    package var lastingControls: [ByteBuffer] {
        self.unsent.filter { $0.content.isControl && $0.content.isLasting }.map(\.content.records)
    }

    private mutating func append(_ content: RecordBatch) {
        if !content.isControl { self.bytes += content.records.readableBytes }
        self.messages += content.count
        if content.sequenced == 0 { self.droppableMessages += content.count }
        let first = content.sequenced > 0 ? self.nextSequence : 0
        self.nextSequence += UInt64(content.sequenced)
        if let last = self.unsent.last, Self.canJoin(last, content) {
            // While the link is down, join small batches to larger ones. That takes less memory and compresses better.
            let index: Int = self.unsent.count - 1
            self.unsent[index].content.join(content)
            self.unsent[index].takenThrough = self.taken
            return
        }
        if content.sequenced > 0 { self.sequencedBatches += 1 }
        self.unsent.append(Batch(first: first, wasSent: false, content: content, takenThrough: self.taken))
    }

    private static func canJoin(_ batch: Batch, _ content: RecordBatch) -> Bool {
        // A batch that was sent must not change, because the receiver recognizes it by its first and last number.
        !batch.wasSent && !batch.content.isControl && !content.isControl
            && (batch.content.sequenced > 0) == (content.sequenced > 0)
            && batch.bytes + content.records.readableBytes <= 64 << 10
    }

    /// The batches of QoS 1 and 2 records that the peer has not acknowledged, in order.
    package var heldRecords: [ByteBuffer] {
        let batches: [Batch] = Array(self.unacknowledged) + Array(self.unsent)
        return batches.filter { $0.content.messages > 0 }.map(\.content.records)
    }

    // MARK: Bounds

    package func hasRoom(for messages: Int, bytes: Int) -> Bool {
        self.messages + messages <= self.limits.messagesMax && self.bytes + bytes <= self.limits.bytesMax
    }

    private var isAboveHighWater: Bool {
        self.bytes > self.limits.bytesMax / 2 || self.messages > self.limits.messagesMax / 2
    }

    private var isSequencedAboveHighWater: Bool {
        self.isCongested && self.isAboveHighWater && self.droppableMessages == 0
    }

    private mutating func dropAboveHighWater() {
        guard self.isAboveHighWater else { return }
        self.isCongested = true
        guard self.droppableMessages > 0 else { return }
        // Drop to an eighth below the high-water mark, so that the queue is not walked again for each message.
        let bytesTarget = self.limits.bytesMax / 16 * 7
        let messagesTarget = self.limits.messagesMax / 16 * 7
        var dropped: [Batch] = []
        var bytes = self.bytes
        var messages = self.messages
        self.unsent.removeAll { batch in
            guard batch.content.sequenced == 0, bytes > bytesTarget || messages > messagesTarget else { return false }
            bytes -= batch.bytes
            messages -= batch.content.count
            dropped.append(batch)
            return true
        }
        for batch in dropped {
            self.counters.droppedAtMostOnce += UInt64(batch.content.count)
            self.release(batch)
        }
    }

    private mutating func release(_ batch: Batch) {
        if !batch.content.isControl { self.bytes -= batch.bytes }
        self.messages -= batch.content.count
        if batch.content.sequenced == 0 {
            self.droppableMessages -= batch.content.count
        } else {
            self.sequencedBatches -= 1
            self.finished = self.sequencedBatches == 0 ? self.taken : max(self.finished, batch.takenThrough)
        }
        if self.isCongested, self.bytes <= self.limits.bytesMax / 4, self.messages <= self.limits.messagesMax / 4 {
            self.isCongested = false
        }
    }

    // MARK: The connection

    /// The peer has accepted the hello, and has reported its position in this stream.
    ///
    /// - Returns: the sequence number to continue with, for the position frame.
    /// - Throws: `sequence` if the peer reports messages that were never sent, or part of a batch.
    package mutating func onConnected(peerSequence: UInt64) throws(LinkError) -> UInt64 {
        precondition(self.unacknowledged.isEmpty, "a connection begins before the last one has ended")
        guard peerSequence < self.nextSequence else {
            throw LinkError(
                .sequence,
                "the peer reports \(peerSequence) received, but only \(self.nextSequence - 1) were sent"
            )
        }
        while let batch = self.unsent.first, batch.wasSent, batch.last <= peerSequence {
            _ = self.unsent.popFirst(trackingPeak: &self.unsentPeak)
            self.lastSentSequence = batch.last
            self.counters.acknowledged += batch.content.messages
            self.release(batch)
        }
        self.acknowledged = max(self.acknowledged, peerSequence)
        let next = self.lastSentSequence + 1
        guard next > peerSequence else { throw LinkError(.sequence, "the peer reports a partially received batch") }
        return next
    }

    /// The next batch to send on this connection.
    package mutating func next() -> RecordBatch? {
        guard var batch = self.unsent.popFirst(trackingPeak: &self.unsentPeak) else { return nil }
        if batch.wasSent {
            self.counters.resent += batch.content.messages
        } else {
            self.counters.sent += batch.content.isControl ? 0 : UInt64(batch.content.count)
        }
        if batch.content.sequenced > 0 {
            batch.wasSent = true
            assert(batch.first > self.lastSentSequence, "a connection sends each sequence number once, in order")
            self.lastSentSequence = batch.last
            self.unacknowledged.append(batch)
        } else {
            self.release(batch)
        }
        return batch.content
    }

    /// The peer has acknowledged everything up to `sequence`.
    package mutating func onAcknowledged(_ sequence: UInt64) throws(LinkError) {
        while let batch = self.unacknowledged.first, batch.last <= sequence {
            _ = self.unacknowledged.popFirst(trackingPeak: &self.unacknowledgedPeak)
            self.acknowledged = batch.last
            self.counters.acknowledged += batch.content.messages
            self.release(batch)
        }
        guard sequence <= self.acknowledged || self.unacknowledged.first.map({ sequence < $0.last }) == true else {
            throw LinkError(.sequence, "the peer acknowledged \(sequence), which was not sent")
        }
    }

    /// The peer has processed all records up to `sequence`. They stay here until they are acknowledged, so two nodes
    /// have them.
    package mutating func onHeld(_ sequence: UInt64) {
        self.finished = max(self.finished, self.taken(through: sequence))
    }

    /// The value of `taken` at the end of the last unacknowledged batch up to `sequence`; 0 if there is none.
    package func taken(through sequence: UInt64) -> UInt64 {
        self.unacknowledged.last { $0.last <= sequence }?.takenThrough ?? 0
    }

    /// The connection is gone. Unacknowledged batches will be sent again, before all others.
    package mutating func onDisconnected() {
        assert(
            self.unacknowledged.last.map { $0.last == self.lastSentSequence } ?? true,
            "a sent batch is kept until it is acknowledged"
        )
        if let oldest = self.unacknowledged.first { self.lastSentSequence = oldest.first - 1 }
        self.unsent.prepend(contentsOf: self.unacknowledged)
        self.unacknowledged.removeAll()
    }

    /// Renumbers the whole queue in a new stream, because the two ends disagree about the sequence numbers.
    ///
    /// Nothing is lost, but messages that the peer has processed and not acknowledged are duplicated.
    package mutating func restart(stream: UInt64) {
        precondition(stream > self.stream, "stream \(stream) after \(self.stream)")
        self.onDisconnected()
        self.stream = stream
        self.nextSequence = 1
        self.lastSentSequence = 0
        self.acknowledged = 0
        let batches: Deque<Batch> = self.unsent
        self.unsent.removeAll()
        for var batch in batches {
            batch.wasSent = false
            batch.first = batch.content.sequenced > 0 ? self.nextSequence : 0
            self.nextSequence += UInt64(batch.content.sequenced)
            self.unsent.append(batch)
        }
    }

    /// The peer is absent and may return, restarted or not. Its unacknowledged QoS 1 and 2 messages are kept.
    package mutating func onPeerAbsent() {
        self.onDisconnected()
        let batches: Deque<Batch> = self.unsent
        self.unsent.removeAll()
        for var batch in batches {
            if batch.content.sequenced > 0 {
                if batch.content.isControl, !batch.content.isLasting {
                    // Migrations between the two nodes are cancelled, so only the message's sequence number is still
                    // needed.
                    batch.content = RecordBatch(control: RecordBatch.voidControl)
                }
                self.unsent.append(batch)
            } else {
                self.counters.droppedAtMostOnce += UInt64(batch.content.count)
                self.release(batch)
            }
        }
    }

    /// Removes the records for share groups, because the peer is gone and other nodes may have members. Each is
    /// replaced by a placeholder, so that the sequence numbers stay the same if the peer returns.
    ///
    /// QoS 2 records that were already sent stay, unless `all` is set. The peer may have them, and then no other member
    /// may receive them. [MQTT-4.8.2-5]
    ///
    /// - Returns: the records, each preceded by its length.
    package mutating func takeShares(
        all: Bool,
        where isWanted: (ByteBuffer) -> Bool = { _ in true }
    ) throws(LinkError) -> ByteBuffer {
        var shares = ByteBuffer()
        let batches: Deque<Batch> = self.unsent
        self.unsent.removeAll()
        for var batch in batches {
            guard !batch.content.isControl else {
                self.unsent.append(batch)
                continue
            }
            let onlyQoS1 = batch.wasSent && !all
            let records = try Self.takeShares(from: &batch, onlyQoS1: onlyQoS1, into: &shares, isWanted)
            self.bytes += records.readableBytes - batch.bytes
            batch.content.records = records
            self.unsent.append(batch)
        }
        return shares
    }

    private static func takeShares(
        from batch: inout Batch,
        onlyQoS1: Bool,
        into shares: inout ByteBuffer,
        _ isWanted: (ByteBuffer) -> Bool
    ) throws(LinkError) -> ByteBuffer {
        let records = batch.content.records
        let span = records.readableBytesSpan
        var rest = ByteBuffer()
        var offset = 0
        while offset < span.byteCount {
            let step = try RecordWalk.step(span, at: offset)
            let record = records.getSlice(at: records.readerIndex + offset, length: step.end - offset) ?? ByteBuffer()
            let placeholder = RecordWalk.placeholderRecord(qos: step.qos)
            if step.namesGroups, !onlyQoS1 || step.qos == 1, !record.readableBytesView.elementsEqual(placeholder),
                isWanted(record)
            {
                shares.writeImmutableBuffer(record)
                rest.writeBytes(placeholder)
                if step.qos > 0 { batch.placeholders += 1 }
            } else {
                rest.writeImmutableBuffer(record)
            }
            offset = step.end
        }
        return rest
    }

    /// Drops the whole queue, because this node has stopped waiting for the peer.
    ///
    /// - Returns: how many messages of QoS 1 and 2 are lost.
    package mutating func onPeerLost() -> Int {
        self.onDisconnected()
        var lost = 0
        while let batch = self.unsent.popFirst(trackingPeak: &self.unsentPeak) {
            lost += Int(batch.content.messages) - batch.placeholders
            self.counters.droppedAtMostOnce += UInt64(batch.content.count - batch.content.sequenced)
            self.release(batch)
        }
        self.counters.lost += UInt64(lost)
        return lost
    }

    package var violatedInvariant: String? {
        var (bytes, messages, droppable, sequenced): (Int, Int, Int, Int) = (0, 0, 0, 0)
        var next: UInt64?
        // Most senders are idle, and even an empty loop is slow in the simulator's unoptimized build.
        if !self.unacknowledged.isEmpty || !self.unsent.isEmpty {
            for batch in self.unacknowledged + self.unsent {
                bytes += batch.content.isControl ? 0 : batch.bytes
                messages += batch.content.count
                guard batch.content.sequenced > 0 else {
                    droppable += batch.content.count
                    continue
                }
                if batch.first != next ?? batch.first { return "a link's sequence numbers have a gap" }
                next = batch.last + 1
                sequenced += 1
            }
        }
        if let next, next != self.nextSequence { return "a link's last batch is missing" }
        if self.finished > self.taken { return "a link has finished more messages than it has taken" }
        let isExact: Bool =
            bytes == self.bytes && messages == self.messages && droppable == self.droppableMessages
            && sequenced == self.sequencedBatches
        return isExact ? nil : "a link's totals differ from its queue"
    }
}

extension RecordBatch {
    /// Whether this is a control message with a batch of claims, or with the response to one.
    package var isClaimBatch: Bool {
        guard self.isControl else { return false }
        let kind: UInt8? = self.records.getInteger(at: self.records.readerIndex)
        return kind == LinkProtocol.claimsKind || kind == LinkProtocol.noSessionsKind
    }

    /// The number of messages of QoS 1 and 2.
    fileprivate var messages: UInt64 { self.isControl ? 0 : UInt64(self.sequenced) }

    mutating func join(_ other: RecordBatch) {
        self.count += other.count
        self.sequenced += other.sequenced
        self.records.writeImmutableBuffer(other.records)
    }
}
