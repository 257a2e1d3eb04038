/// The receiving end of a peer's message stream. It accepts each numbered record once, however often the connection
/// breaks. `LinkSender` describes the sequencing.
///
/// A receiver outlives connections. There is one receiver for each name and boot epoch of a peer. If the peer must
/// discard or renumber its queue, it starts a new stream with a higher number, and the sequence starts again at 1.
package struct LinkReceiver: Hashable, Sendable {
    /// What to do with a batch.
    package enum Decision: Hashable, Sendable {
        case take
        /// The batch was already processed on an earlier connection.
        case drop
    }

    package private(set) var stream: UInt64 = 0
    /// The last sequence number of this stream that has been processed.
    package private(set) var highest: UInt64 = 0
    /// The number of the next record on this connection; `nil` until the peer has sent its position.
    private var next: UInt64?
    /// The sequence number in the response to this connection's hello.
    private var helloSequence: UInt64 = 0
    /// Set after a restart of this node. The previous process may have processed records beyond `highest`, because not
    /// every message is stored.
    private var isRestored = false
    /// The first sequence numbers of the batches that are processed and not stored yet.
    private var unstored: [UInt64] = []

    /// The two ends disagree about the stream's sequence numbers, so only a new stream is accepted.
    private var isBroken: Bool = false

    package init() {}

    /// - Parameter highest: the last sequence number of the stream that this node had stored before it was restarted.
    package init(stream: UInt64, highest: UInt64) {
        self.stream = stream
        self.highest = highest
        self.isRestored = true
    }

    /// A connection begins.
    ///
    /// - Returns: the last sequence number that need not be retransmitted, or `nil` if the stream is old or broken.
    package mutating func onHello(stream: UInt64) -> UInt64? {
        guard stream >= self.stream, stream > 0, stream > self.stream || !self.isBroken else { return nil }
        if stream > self.stream {
            self.isBroken = false
            self.stream = stream
            self.highest = 0
            self.unstored = []
        }
        self.next = nil
        self.helloSequence = self.stored
        return self.helloSequence
    }

    /// The connection has ended with an error. A sequence error would recur on every connection of this stream.
    package mutating func onFailure(_ error: LinkError) {
        if error.code == .sequence { self.isBroken = true }
    }

    private var stored: UInt64 { self.unstored.first.map { $0 - 1 } ?? self.highest }

    /// The sequence number up to which the peer may discard its messages. It never exceeds what was sent on this
    /// connection or reported in the response to its hello, because the remainder is being retransmitted.
    package var acknowledgeable: UInt64 { min(self.stored, self.next.map { $0 - 1 } ?? self.helloSequence) }

    /// The sequence number up to which messages are processed, whether stored or not.
    package var held: UInt64 { min(self.highest, self.next.map { $0 - 1 } ?? self.helloSequence) }

    /// Some messages of the latest batch are still to be stored.
    ///
    /// - Parameter first: the batch's first number.
    package mutating func onStoring(first: UInt64) {
        self.unstored.append(first)
    }

    /// A batch is stored. Batches are stored in order.
    package mutating func onStored(first: UInt64, stream: UInt64) {
        guard stream == self.stream else { return }
        self.unstored.removeAll { $0 <= first }
    }

    /// The peer announces the sequence number with which it continues.
    package mutating func onPosition(nextSequence: UInt64) throws(LinkError) {
        guard self.next == nil, nextSequence > 0 else { throw LinkError(.sequence, "duplicate position frame") }
        // Any position is valid in a stream that this node does not know, because this node may have forgotten the
        // earlier part of the stream.
        guard nextSequence <= self.highest + 1 || self.highest == 0 || self.isRestored else {
            throw LinkError(
                .sequence,
                "the peer resumes at \(nextSequence), but the last number received was \(self.highest)"
            )
        }
        self.next = nextSequence
        guard self.isRestored else { return }
        self.highest = max(self.highest, nextSequence - 1)
        self.isRestored = false
    }

    /// A batch with `count` numbered records has arrived.
    package mutating func onBatch(sequenced count: Int) throws(LinkError) -> Decision {
        guard let first = self.next else {
            throw LinkError(.unexpectedFrame, "batch received before the position frame")
        }
        let (end, overflow) = first.addingReportingOverflow(UInt64(count))
        guard !overflow else { throw LinkError(.sequence, "sequence numbers exhausted") }
        self.next = end
        if end <= self.highest + 1 { return count == 0 ? .take : .drop }
        guard first > self.highest else { throw LinkError(.sequence, "a retransmitted batch has different boundaries") }
        self.highest = end - 1
        return .take
    }

    /// The peer reports its last sequence number, which must equal this node's count.
    package func onHeartbeat(sequence: UInt64) throws(LinkError) {
        guard let next = self.next, sequence == next - 1 else {
            throw LinkError(
                .sequence,
                "the peer is at \(sequence), but this node is at \(self.next.map { $0 - 1 } ?? 0)"
            )
        }
    }
}
