import NIOCore

/// The redirected messages that a session has declined while another copy of it is about to be merged in.
///
/// That copy no longer receives them, and only its ledger shows whether they are meant for the session. They need no storage,
/// because the copy's node keeps its own until the merge is stored.
///
/// Owned by the shard's event loop.
final class HeldRedirections {
    private var records: ByteBuffer = ByteBuffer()
    private var receivers: [CrossShardBuffer.Receiver] = []

    func add(_ message: MessageView, _ receiver: CrossShardBuffer.Receiver) {
        guard message.isRedirected else { return }
        MessageRecord.appendWithLength(message, qos: message.qos, to: &self.records)
        self.receivers.append(receiver)
    }

    /// Offers the messages to the merged session.
    func deliver(to session: Session, on shard: Shard) {
        shard.beginTick()
        var receivers = self.receivers.makeIterator()
        // The publishers have long had their acknowledgements, so there is nobody to slow down.
        var context = PublishContext()
        // The session copies each message before this closure returns.
        self.records.withUnsafeReadableBytes { records in
            _ = MessageRecord.forEach(in: records) { message in
                guard let receiver = receivers.next() else { return }
                shard.delivery.publishSerial &+= 1
                shard.delivery.beginMessage()
                shard.delivery.deliver(message, to: session, receiver: receiver, isShared: false, &context)
            }
        }
    }
}

@available(*, unavailable)
extension HeldRedirections: Sendable {}
