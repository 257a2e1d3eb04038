import NIOCore
import Protocol

/// Keeps QoS 0 messages from overtaking a queued will, such as a Sparkplug NBIRTH that follows an NDEATH.
extension Connection {
    /// Makes QoS 0 messages wait for everything that is in the session's queue now.
    func closeWillGate(of session: Session) {
        guard session.state.queue.hasUnsent, !session.isBridge else { return }
        let gate: WillGate = self.willGate ?? WillGate()
        self.willGate = gate
        gate.close(behind: session.state.queue.waitingCount)
        session.mayBeReplaying = true
    }

    /// Closes the gate if a resumed or merged queue may contain a will. The part in storage is not examined.
    func restoreWillGate(of session: Session) {
        guard self.shard.shared.wills.startStamp != 0, session.state.queue.hasUnsent else { return }
        var mayHaveWill: Bool = session.state.queue.tail.count > 0
        session.state.queue.forEachUnfinished { _, record in
            if !mayHaveWill { mayHaveWill = MessageRecord.identity(of: record).isWill }
        }
        if mayHaveWill { self.closeWillGate(of: session) }
    }

    /// - Returns: false if the caller must deliver the QoS 0 message now.
    func holdBehindWills(_ message: MessageView, retain: Bool, identifier: UInt32, _ session: Session) -> Bool {
        guard let gate = self.willGate, gate.byteCount > 0 || !self.delivery.queuesAtMostOnce(session) else {
            return false
        }
        // The gate holds at most half of the limit, so that the connection has room for the messages when they are
        // released.
        let bytesMax: Int = min(8 << 20, self.shard.limits.queuedBytesMax / 2)
        if !gate.hasOverflowed {
            if gate.byteCount + message.payload.count < bytesMax {
                gate.hold(message, retain: retain, subscriptionIdentifier: identifier)
                return true
            }
            gate.hasOverflowed = true
            self.releaseMessages(of: gate, isForced: true)
            gate.close(behind: session.state.queue.waitingCount)
        }
        // This message overtakes the queue. Set `mergeEpoch`, as a merge does, so that queued wills that are superseded
        // by now are dropped instead of arriving too late.
        session.state.mergeEpoch = self.shard.shared.makeEpoch()
        return false
    }

    /// Sends the held QoS 0 messages that were waiting behind wills that have now left the queue.
    ///
    /// - Parameter count: how many messages have left the queue since the last call.
    @inline(never)
    func advanceWillGate(by count: Int, of session: Session) {
        guard let gate = self.willGate else { return }
        gate.position += count
        // A will can also be among the messages that are still to be retransmitted.
        guard session.state.queue.unsentRetransmissions == 0 else { return }
        self.releaseMessages(of: gate, isForced: !session.state.queue.hasUnsent)
        if gate.isOpen { self.willGate = nil }
    }

    private func releaseMessages(of gate: WillGate, isForced: Bool) {
        while let messages = gate.takeNext(isForced: isForced) {
            messages.forEachWaiting { entry, record in
                guard let message = MessageRecord.read(record),
                    self.authorization.queueFilter?.allows(message.topic) != false
                else {
                    return
                }
                self.send(message, retain: entry.retain, subscriptionIdentifier: entry.subscriptionIdentifier)
            }
        }
    }
}
