import NIOCore
import Protocol

/// Holds a connection's QoS 0 messages, which bypass the session's queue, while a will waits in that queue.
///
/// Owned by the shard's event loop.
final class WillGate {
    /// The messages that arrived between one will and the next.
    private struct Segment {
        /// The value of `position` at which the will has left the queue.
        var opensAt: Int
        var messages: SessionQueue = SessionQueue()
    }

    /// How many messages have left the queue since the gate was created.
    fileprivate var position: Int = 0
    /// The gate is full, so messages pass until it is removed.
    fileprivate var hasOverflowed: Bool = false
    fileprivate var byteCount: Int = 0
    private var segments: CircularBuffer<Segment> = CircularBuffer(initialCapacity: 2)

    fileprivate var isOpen: Bool { self.segments.isEmpty }

    /// Makes later messages wait until `count` more messages have left the queue.
    fileprivate func close(behind count: Int) {
        if self.segments.last?.messages.isEmpty == true { self.segments.removeLast() }
        self.segments.append(Segment(opensAt: self.position + count))
    }

    /// Holds a message behind the latest will. The gate must not be open.
    fileprivate func hold(_ message: MessageView, _ options: SendOptions) {
        var last: Segment = self.segments.removeLast()
        self.byteCount -= last.messages.byteCount
        last.messages.append(message, options)
        self.byteCount += last.messages.byteCount
        self.segments.append(last)
    }

    /// Removes the oldest messages, if their will has left the queue or `isForced` is set.
    fileprivate func takeNext(isForced: Bool) -> SessionQueue? {
        guard let first = self.segments.first, isForced || first.opensAt <= self.position else { return nil }
        self.segments.removeFirst()
        self.byteCount -= first.messages.byteCount
        return first.messages
    }
}

@available(*, unavailable)
extension WillGate: Sendable {}

/// Keeps QoS 0 messages from overtaking a queued will, such as a Sparkplug NBIRTH that follows an NDEATH.
struct WillGateShell {
    let connection: Connection

    private var shard: Shard { self.connection.shard }

    /// Makes QoS 0 messages wait for everything that is in the session's queue now.
    func closeGate(of session: Session) {
        guard session.state.queue.hasUnsent, !session.isBridge else { return }
        let gate: WillGate = self.connection.willGate ?? WillGate()
        self.connection.willGate = gate
        gate.close(behind: session.state.queue.waitingCount)
        session.mayBeReplaying = true
    }

    /// Closes the gate if a resumed or merged queue may contain a will. The part in storage is not examined.
    func restoreGate(of session: Session) {
        guard self.shard.shared.wills.startStamp != 0, session.state.queue.hasUnsent else { return }
        var mayHaveWill: Bool = session.state.queue.tail.count > 0
        session.state.queue.forEachUnfinished { _, record in
            if !mayHaveWill { mayHaveWill = MessageRecord.identity(of: record).isWill }
        }
        if mayHaveWill { self.closeGate(of: session) }
    }

    /// Holds, sends or queues a message that has waited at an earlier gate.
    func deliver(_ message: MessageView, _ options: SendOptions, _ session: Session, _ context: inout PublishContext) {
        if options.qos == .atMostOnce {
            if self.hold(message, options, session) { return }
            guard self.connection.delivery.queuesAtMostOnce(session) else {
                return self.connection.send(message, options)
            }
        }
        self.connection.delivery.enqueue(message, for: session, options, &context)
    }

    /// - Returns: false if the caller must deliver the QoS 0 message now.
    func hold(_ message: MessageView, _ options: SendOptions, _ session: Session) -> Bool {
        guard let gate = self.connection.willGate,
            gate.byteCount > 0 || !self.connection.delivery.queuesAtMostOnce(session)
        else {
            return false
        }
        // The gate holds at most half of the limit, so that the connection has room for the messages when they are
        // released.
        let bytesMax: Int = min(8 << 20, self.shard.limits.queuedBytesMax / 2)
        if !gate.hasOverflowed {
            if gate.byteCount + message.payload.count < bytesMax {
                gate.hold(message, options)
                return true
            }
            gate.hasOverflowed = true
            self.releaseMessages(of: gate, isForced: true)
            gate.close(behind: session.state.queue.waitingCount)
        }
        // This message overtakes the queue. Set `mergeEpoch`, as a merge does, so that queued wills that are superseded
        // by now are dropped instead of arriving too late.
        session.state.occasional.mergeEpoch = self.shard.shared.makeEpoch()
        return false
    }

    /// Sends the held QoS 0 messages that were waiting behind wills that have now left the queue.
    ///
    /// - Parameter count: how many messages have left the queue since the last call.
    @inline(never)
    func advanceGate(by count: Int, of session: Session) {
        guard let gate = self.connection.willGate else { return }
        gate.position += count
        // A will can also be among the messages that are still to be retransmitted.
        guard session.state.queue.unsentRetransmissions == 0 else { return }
        self.releaseMessages(of: gate, isForced: !session.state.queue.hasUnsent)
        if gate.isOpen { self.connection.willGate = nil }
    }

    private func releaseMessages(of gate: WillGate, isForced: Bool) {
        while let messages = gate.takeNext(isForced: isForced) {
            messages.forEachWaiting { entry, record in
                guard let message = MessageRecord.read(record),
                    self.connection.authorization.queueFilter?.allows(message.topic) != false
                else {
                    return
                }
                self.connection.send(message, entry.options)
            }
        }
    }
}
