import NIOCore
import Protocol
import Synchronization

/// Redirects messages that were queued for a node whose sessions have since migrated or failed over.
extension Delivery {
    /// Routes the messages again, marked so that only the node's former sessions accept them. These sessions have
    /// ledgers, which remove duplicates.
    ///
    /// - Parameter peers: the peers that may receive them; nil for all.
    func redirect(_ records: ByteBuffer, _ redirection: Redirection, through peers: Set<PeerSlot>?) {
        let mark: ByteBuffer = redirection.encoded
        // Every receiver copies the message before this closure returns.
        records.withUnsafeReadableBytes { records in
            _ = MessageRecord.forEach(in: records) { message in
                guard message.id.isPresent || message.isRedirected, message.groups.isEmpty else { return }
                let own = redirection.replacing(MessageOrigin(message.origin))
                message.withMark(own == redirection ? mark : own.encoded) { self.redirect($0, through: peers) }
            }
        }
    }

    /// Routes messages to the one session that they were queued for, which has left this node.
    func redirect(_ queue: SessionQueue, of clientID: ClientID) {
        OutboxRecords.forEach(in: self.records(of: queue, markedFor: clientID)) { self.redirect($0, through: nil) }
    }

    /// The queue's QoS 1 and 2 messages as records that only this client's session accepts.
    func records(of queue: SessionQueue, markedFor clientID: ClientID) -> ByteBuffer {
        let mark: ByteBuffer = Redirection(
            failedPrimary: self.shared.nodeEpoch.load(ordering: .relaxed),
            client: clientID.withBytes { StableHash.hash($0) }
        ).encoded
        var records = ByteBuffer()
        queue.forEachWaiting { entry, record in
            guard entry.qos != .atMostOnce else { return }
            MessageRecord.read(record)?.withMark(mark) {
                MessageRecord.appendWithLength($0, qos: entry.qos, to: &records)
            }
        }
        return records
    }

    private func redirect(_ message: MessageView, through peers: Set<PeerSlot>?) {
        guard message.qos != .atMostOnce else { return }
        if message.id.isWill, !self.shard.wills.admit(message.id, isOwn: true) { return }
        var context = PublishContext()
        self.shard.enterTable()
        self.reader.match(topic: message.topic, into: &self.matches)
        self.publishSerial &+= 1
        self.beginMessage()
        self.beginJoining()
        for index in 0..<self.matches.runCount {
            for route in self.matches[index] where !route.subscriber.isGroup && route.options.isPersistent {
                let receiver: CrossShardBuffer.Receiver = CrossShardBuffer.Receiver(route, message: message)
                let shard: Int = Int(route.subscriber.shard)
                guard receiver.qos != .atMostOnce else { continue }
                if route.subscriber.isPeer, peers?.contains(receiver.slot) == false { continue }
                if route.subscriber.isPeer || shard != self.shard.index {
                    self.add(receiver, of: message, toShard: shard, &context)
                } else if let session = self.sessions[slot: receiver.slot] {
                    self.join(receiver, session: session)
                }
            }
        }
        self.finish(message, &context)
        self.deliverJoined(message, &context)
        self.shard.flushes.flushOverdue()
    }
}

extension MessageView {
    /// - Parameter body: must copy the message to keep it, because its origin points into `mark`.
    fileprivate func withMark(_ mark: ByteBuffer, _ body: (MessageView) -> Void) {
        mark.withUnsafeReadableBytes { mark in
            var message: MessageView = self
            message.origin = mark
            message.retain = false
            body(message)
        }
    }
}
