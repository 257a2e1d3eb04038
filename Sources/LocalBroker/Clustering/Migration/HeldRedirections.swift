import NIOCore

/// The redirected messages that a session has declined while another copy of it is about to be merged in.
///
/// The other copy no longer receives these messages, and only its ledger shows whether they are meant for the session.
/// They need not be stored, because the other node keeps its copy until the merged session is stored.
/// `RedirectionBudget` limits their memory.
///
/// Owned by the shard's event loop.
final class HeldRedirections {
    private var records: ByteBuffer = ByteBuffer()
    private var receivers: [CrossShardBuffer.Receiver] = []
    private let shared: BrokerShared

    init(shared: BrokerShared) {
        self.shared = shared
    }

    deinit {
        self.shared.reconciliation.redirections.remove(self.byteCount, limit: self.shared.redirectionBytesMax)
    }

    private var byteCount: Int {
        self.records.readableBytes + self.receivers.count * MemoryLayout<CrossShardBuffer.Receiver>.stride
    }

    func add(_ message: MessageView, _ receiver: CrossShardBuffer.Receiver) {
        guard message.isRedirected else { return }
        let before = self.byteCount
        MessageRecord.appendWithLength(message, qos: message.qos, to: &self.records)
        self.receivers.append(receiver)
        self.shared.reconciliation.redirections.add(self.byteCount - before)
    }

    /// Offers the messages to the merged session.
    func deliver(to session: Session, on shard: Shard) {
        shard.beginTick()
        var receivers = self.receivers.makeIterator()
        // The publishers were acknowledged long ago, so backpressure does not apply.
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
