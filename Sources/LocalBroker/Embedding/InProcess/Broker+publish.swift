import NIOCore
public import Protocol

extension Broker {
    /// Publishes a message to its subscribers on all nodes.
    ///
    /// At QoS 0, this method returns once the message is queued. At QoS 1 and 2, it returns when a network client would
    /// receive its acknowledgement. Slow subscribers apply backpressure, as they do to any publisher.
    ///
    /// The message bypasses the publish hook and authorization. Its properties are forwarded, except for the topic
    /// alias and subscription identifiers.
    ///
    /// - Parameter publisher: The publisher's name. Messages from one publisher stay in order, even across tasks.
    /// - Throws: ``BrokerRefusal`` if the message cannot be published or retained, or the broker has stopped. After a
    ///   storage error, subscribers may still have received it.
    public func publish(_ message: Message, as publisher: String = "") async throws(BrokerRefusal) {
        var records = ByteBuffer()
        if let refusal = self.shared.localEncoder(for: publisher).append(message, to: &records) { throw refusal }
        let name = ClientID(text: publisher)
        guard message.qos != .atMostOnce || message.retain else {
            guard await self.submit(records, of: name, nil) else { throw .stopped }
            return
        }
        let receipt = LocalReceipt()
        await self.submit(records, of: name, receipt)
        try await receipt.result()
    }

    /// Publishes a batch of messages in order, which is much faster than publishing them individually.
    ///
    /// This method returns when `publish(_:as:)` would return for the last message.
    ///
    /// - Throws: ``BrokerRefusal`` for the first refused message. Earlier messages are published; later ones are not.
    public func publish(
        contentsOf messages: some Sequence<Message>,
        as publisher: String = ""
    ) async throws(BrokerRefusal) {
        let name = ClientID(text: publisher)
        let encoder = self.shared.localEncoder(for: publisher)
        let receipt = LocalReceipt()
        var refusal: BrokerRefusal?
        var records = ByteBuffer()
        for message in messages {
            refusal = encoder.append(message, to: &records)
            if refusal != nil || receipt.isRefused { break }
            guard records.readableBytes >= LocalInbox.batchBytes else { continue }
            await self.submit(records, of: name, receipt)
            records = ByteBufferAllocator().buffer(capacity: LocalInbox.batchBytes * 2)
        }
        if records.readableBytes > 0 { await self.submit(records, of: name, receipt) }
        try await receipt.result()
        if let refusal { throw refusal }
    }

    /// Submits records to the shard that is responsible for this publisher name.
    ///
    /// - Returns: false if the broker has stopped. The receipt then fails too.
    @discardableResult
    func submit(_ records: ByteBuffer, of publisher: ClientID, _ receipt: LocalReceipt?) async -> Bool {
        self.shared.noteServing()
        let shard = publisher.withBytes { Int(StableHash.hash($0) % UInt64(self.shared.shardCount)) }
        receipt?.begin()
        let batch = LocalBatch(publisher: publisher, records: records, receipt: receipt)
        let isTaken = await self.shared.inboxes[shard].submit(batch, self.shared.mailboxes[shard])
        if !isTaken { receipt?.end(.stopped) }
        return isTaken
    }

    // MARK: To one client

    /// Sends a message to one client of this node, regardless of its subscriptions.
    ///
    /// At QoS 1 and 2, an offline client with a persistent session receives the message when it reconnects, if the ACL
    /// lets it read the topic. Queue limits apply, and `retain` is ignored.
    ///
    /// - Returns: Whether the client has a session on this node.
    /// - Throws: ``BrokerRefusal`` if the message cannot be sent or the broker has stopped.
    public func send(_ message: Message, to clientID: String) async throws(BrokerRefusal) -> Bool {
        var records = ByteBuffer()
        if let refusal = self.shared.localEncoder().append(message, to: &records) { throw refusal }
        let record = records
        let id = ClientID(text: clientID)
        // The session may be moving to another shard, in which case the next iteration tries that shard.
        while let location = self.shared.directory.location(of: id) {
            let receipt = LocalReceipt()
            receipt.begin()
            let isHere: Bool? = await withCheckedContinuation { continuation in
                let inbox = self.shared.inboxes[location.shard]
                let isOpen = inbox.post(to: self.shared.mailboxes[location.shard]) { shard in
                    continuation.resume(returning: shard.delivery.send(record, to: id, location, receipt))
                }
                if !isOpen { continuation.resume(returning: nil) }
            }
            guard let isHere else { throw .stopped }
            if isHere {
                try await receipt.result()
                return true
            }
            if self.shared.directory.location(of: id) == location { return false }
        }
        return false
    }
}
