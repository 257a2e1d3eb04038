import NIOCore
import Protocol

/// Messages that were queued for a node whose sessions have moved on without them.
extension Delivery {
    /// Routes the messages again, marked so that only the node's former sessions accept them. These sessions have ledgers,
    /// which remove duplicates.
    func redirect(_ records: ByteBuffer, meantFor bootEpoch: UInt64, avoiding name: String?) {
        var mark: ByteBuffer = ByteBuffer()
        let earlier: MessageOrigin.Earlier = MessageOrigin.Earlier(node: bootEpoch, batch: 0, isCopied: false)
        MessageOrigin(node: 0, publisher: 0, packetID: 0, batch: 0, earlier: earlier).write(to: &mark)
        // Every receiver copies the message before these closures return.
        mark.withUnsafeReadableBytes { mark in
            records.withUnsafeReadableBytes { records in
                _ = MessageRecord.forEach(in: records) { message in
                    guard message.id.isPresent, message.qos != .atMostOnce, message.groups.isEmpty else { return }
                    var message: MessageView = message
                    message.origin = mark
                    message.retain = false
                    message.stamp = 0
                    self.redirect(message, avoiding: name)
                }
            }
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

extension MessageOrigin {
    /// No publisher can use this packet identifier.
    var isRedirected: Bool { self.packetID == 0 }
}
