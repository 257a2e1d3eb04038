import NIOCore
import Protocol
import Synchronization

/// Recognizes QoS 2 messages that clients retransmit because their node failed before it had acknowledged them.
extension Delivery {
    /// Adds a `MessageOrigin` to a client's QoS 2 message, by which other nodes can recognize a retransmission.
    @inline(__always)
    func withOrigin(_ message: MessageView, _ packet: PublishedPacket, of session: Session) -> MessageView {
        guard session.state.storedNumber != 0 || session.state.failedPrimary != nil, let storage = self.shared.storage
        else {
            return message
        }
        return self.addOrigin(message, packet, of: session, batch: storage.cutBatch.load(ordering: .relaxed))
    }

    private func addOrigin(
        _ message: MessageView,
        _ packet: PublishedPacket,
        of session: Session,
        batch: UInt64
    ) -> MessageView {
        var origin = MessageOrigin(
            node: self.shared.nodeEpoch.load(ordering: .relaxed),
            publisher: session.publisherHash,
            packetID: packet.packetID,
            batch: session.state.storedNumber == 0 ? 0 : batch
        )
        // A bridge's remote broker may have used the same packet identifier for a different message, with another copy
        // of the session. Including the fingerprint keeps the two messages apart.
        if session.isBridge { origin.publisher ^= session.state.fingerprints?[packet.packetID] ?? 0 }
        if packet.isRepeated {
            origin.earlier = session.state.failedPrimary?.retransmittedMessage(packet.packetID)
        } else {
            // A client retransmits all unacknowledged messages before it sends a new one.
            session.state.failedPrimary?.endRepetition()
        }
        guard origin.earlier != nil || origin.batch > 0 else { return message }
        return self.annotated(message, &origin)
    }

    /// Records a peer's message in `TakenMessages`. For a retransmission, the returned message's origin also says
    /// whether the first transmission arrived here.
    func checkOrigin(_ message: MessageView) -> MessageView {
        guard var origin = MessageOrigin(message.origin) else { return message }
        // A share group's message is not tracked, because its retransmission may go to a different member.
        guard message.groups.count == 0 else { return message }
        guard origin.earlier != nil else {
            self.shared.takenMessages.withLock { $0.note(origin) }
            return message
        }
        let annotated = self.annotated(message, &origin)
        if origin.batch > 0 { self.shared.takenMessages.withLock { $0.note(origin) } }
        return annotated
    }

    private func annotated(_ message: MessageView, _ origin: inout MessageOrigin) -> MessageView {
        if let earlier = origin.earlier {
            origin.earlier?.takenAs = self.shared.takenMessages.withLock {
                $0.number(of: earlier, publisher: origin.publisher, packetID: origin.packetID)
            }
        }
        self.originBytes.clear()
        self.originBytes.writeBytes(RetainedPublisher.split(message.origin).publisher)
        origin.write(to: &self.originBytes)
        var message = message
        // This buffer stays unchanged until the next message is published.
        message.origin = self.originBytes.withUnsafeReadableBytes { $0 }
        return message
    }

    /// Whether a session must skip a retransmitted or redirected message, because the session already has the message
    /// or is not an intended receiver.
    func shouldSkip(_ message: MessageView, _ session: Session) -> Bool {
        guard let origin = MessageOrigin(message.origin), let earlier = origin.earlier else { return false }
        if session.state.failedPrimary?.hasReplicated(message) == true { return true }
        if let redirection = Redirection(origin) {
            let node: UInt64 = self.shared.nodeEpoch.load(ordering: .relaxed)
            guard redirection.selects(session, at: node, hasIdentity: message.id.isPresent) else { return true }
            guard message.id.isPresent, session.phase == .present else { return false }
            self.shard.reconciler.histories.startLedger(of: session)
            if self.shard.reconciler.queued.contains(message.id, in: session) { return true }
            session.state.renewLedger { $0.mayHaveDuplicates = true }
            return false
        }
        if session.state.failedPrimary?.node == earlier.node { return false }
        return session.state.subscriptionStarts.precede(
            message: earlier.takenAs,
            matching: session.state.subscriptions.keys.lazy.filter { (filter: FilterKey) -> Bool in
                // The pointer does not leave the closure.
                !filter.isShared
                    && filter.bytes.withUnsafeBytes { TopicFilter.matches(filter: $0, topic: message.topic) }
            }
        )
    }
}

extension Session {
    /// Records that the session may lack any message that peers have sent to this node so far.
    func lacksEarlier(_ shared: BrokerShared) {
        self.state.subscriptionStarts.restart(after: shared.takenMessages.withLock(\.count))
    }
}
