import NIOCore
public import Protocol

extension Broker {
    /// Publishes a message to all who want it, on every node.
    ///
    /// At QoS 0 it returns when the message is on its way, and waits only if very much is. At QoS 1 and 2 it returns when a client
    /// would have its acknowledgement: the message is stored, and with the nodes that must not lose it.
    ///
    /// Of the properties those go along that a PUBLISH carries from client to client; topic alias and subscription identifiers do
    /// not. Hooks and access rules are for clients, and not asked. Receivers that do not keep up slow this down, as they do
    /// clients that publish.
    ///
    /// - Parameter publisher: names who publishes. Messages of one name keep their order, also if several tasks publish.
    /// - Throws: `BrokerRefusal` if the message cannot be published, cannot be retained, or the broker has been stopped. If it says
    ///   that nothing can be stored, subscribers may have the message all the same.
    public func publish(_ message: Message, as publisher: String = "") async throws(BrokerRefusal) {
        var records = ByteBuffer()
        if let refusal = self.shared.localEncoder.append(message, to: &records) { throw refusal }
        let name = ClientID(text: publisher)
        guard message.qos != .atMostOnce || message.retain else {
            guard await self.submit(records, of: name, nil) else { throw .stopped }
            return
        }
        let receipt = LocalReceipt()
        await self.submit(records, of: name, receipt)
        try await receipt.result()
    }

    /// Publishes many messages in one go, in their order. That is much faster than one after another.
    ///
    /// Returns when the last one is as far as `publish` of a single one would have it.
    ///
    /// - Throws: `BrokerRefusal` for the first message that is refused. Those before it are published, those after it are not.
    public func publish(
        contentsOf messages: some Sequence<Message>,
        as publisher: String = ""
    ) async throws(BrokerRefusal) {
        let name = ClientID(text: publisher)
        let encoder = self.shared.localEncoder
        let receipt = LocalReceipt()
        var refusal: BrokerRefusal?
        var records = ByteBuffer()
        for message in messages {
            refusal = encoder.append(message, to: &records)
            if refusal != nil || receipt.isRefused { break }
            guard records.readableBytes >= LocalEntrance.batchBytes else { continue }
            await self.submit(records, of: name, receipt)
            records = ByteBufferAllocator().buffer(capacity: LocalEntrance.batchBytes * 2)
        }
        if records.readableBytes > 0 { await self.submit(records, of: name, receipt) }
        try await receipt.result()
        if let refusal { throw refusal }
    }

    /// Hands records to the shard that publishes for this name.
    ///
    /// - Returns: false if the broker has been stopped. The receipt says so too.
    @discardableResult
    func submit(_ records: ByteBuffer, of publisher: ClientID, _ receipt: LocalReceipt?) async -> Bool {
        let shard = publisher.withBytes { Int(StableHash.hash($0) % UInt64(self.shared.shardCount)) }
        receipt?.begin()
        let batch = LocalBatch(publisher: publisher, records: records, receipt: receipt)
        let isTaken = await self.shared.entrances[shard].submit(batch, self.shared.mailboxes[shard])
        if !isTaken { receipt?.end(.stopped) }
        return isTaken
    }

    // MARK: To one client

    /// Gives one client of this node a message, whatever it subscribes to.
    ///
    /// At QoS 1 and 2 a client that is away gets it when it comes back, if its session is kept and the rules let it read the
    /// topic. The limits of its queue hold, as for any message. `retain` has no meaning here.
    ///
    /// - Returns: false if the client has no session at this node.
    /// - Throws: `BrokerRefusal` if the message cannot be sent or the broker has been stopped.
    public func send(_ message: Message, to clientID: String) async throws(BrokerRefusal) -> Bool {
        var records = ByteBuffer()
        if let refusal = self.shared.localEncoder.append(message, to: &records) { throw refusal }
        let record = records
        let id = ClientID(text: clientID)
        // The client may just move to another shard. Then its session there takes the message.
        while let owner = self.shared.directory.owner(of: id) {
            let receipt = LocalReceipt()
            receipt.begin()
            let isHere: Bool? = await withCheckedContinuation { continuation in
                let entrance = self.shared.entrances[owner.shard]
                let isOpen = entrance.post(to: self.shared.mailboxes[owner.shard]) { shard in
                    continuation.resume(returning: shard.delivery.send(record, to: id, owner, receipt))
                }
                if !isOpen { continuation.resume(returning: nil) }
            }
            guard let isHere else { throw .stopped }
            if isHere {
                try await receipt.result()
                return true
            }
            if self.shared.directory.owner(of: id) == owner { return false }
        }
        return false
    }
}
