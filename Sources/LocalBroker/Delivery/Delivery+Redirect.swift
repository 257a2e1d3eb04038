import NIOCore
import Protocol
import Synchronization

/// Messages that were queued for a node whose sessions have moved on without them.
extension Delivery {
    /// Routes the messages again, marked so that only the node's former sessions accept them. These sessions have ledgers,
    /// which remove duplicates.
    func redirect(_ records: ByteBuffer, _ redirection: Redirection, avoiding name: String?) {
        let mark: ByteBuffer = redirection.encoded
        // Every receiver copies the message before this closure returns.
        records.withUnsafeReadableBytes { records in
            _ = MessageRecord.forEach(in: records) { message in
                guard message.id.isPresent, message.groups.isEmpty else { return }
                let earlier: Redirection? = MessageOrigin(message.origin).flatMap(Redirection.init)
                self.redirect(message, marked: earlier?.encoded ?? mark, avoiding: name)
            }
        }
    }

    /// Routes messages to the one session that they were queued for, which has left this node.
    func redirect(_ queue: OutboundLog, of clientID: ClientID) {
        let mark: ByteBuffer = Redirection(
            formerNode: self.shared.nodeEpoch.load(ordering: .relaxed),
            client: clientID.withBytes { StableHash.hash($0) }
        ).encoded
        queue.forEachWaiting { entry, record in
            guard var message = MessageRecord.read(record) else { return }
            message.qos = entry.qos
            self.redirect(message, marked: mark, avoiding: nil)
        }
    }

    private func redirect(_ message: MessageView, marked mark: ByteBuffer, avoiding name: String?) {
        guard message.qos != .atMostOnce else { return }
        if message.id.isWill, !self.shard.wills.admit(message.id, isOwn: true) { return }
        // Every receiver copies the message before this closure returns.
        mark.withUnsafeReadableBytes { mark in
            var message: MessageView = message
            message.origin = mark
            message.retain = false
            message.stamp = 0
            self.redirect(message, avoiding: name)
        }
    }

    private func redirect(_ message: MessageView, avoiding name: String?) {
        self.nodeAtHand = Crossing.ownOrigin
        self.shard.enterTable()
        self.reader.match(topic: message.topic, into: &self.matches)
        self.publishSerial &+= 1
        self.beginMessage()
        self.beginJoining()
        var touched: UInt64 = 0
        for index in 0..<self.matches.runCount {
            for route in self.matches[index] where !route.subscriber.isGroup && route.options.isKept {
                let receiver: Outbox.Receiver = Outbox.Receiver(route, message: message)
                let shard: Int = Int(route.subscriber.shard)
                guard receiver.qos != .atMostOnce else { continue }
                if route.subscriber.isPeer, self.outlets[Int(receiver.slot)]?.name == name { continue }
                if route.subscriber.isPeer || shard != self.shard.index {
                    self.add(receiver, of: message, from: nil, toShard: shard, touched: &touched)
                } else if let session = self.slots[Int(receiver.slot)] {
                    self.join(receiver, session: session)
                }
            }
        }
        self.finish(message, touched: touched)
        self.deliverJoined(message)
        self.shard.flushOverdue()
        self.stallRequest = nil
    }
}
