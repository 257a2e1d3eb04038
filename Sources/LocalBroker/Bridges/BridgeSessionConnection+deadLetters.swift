import NIOCore
package import Protocol

/// Moves messages between a bridge's outgoing queue and its dead-letter queue. `self` is the connection to the
/// dead-letter queue.
///
/// Both sessions are on one shard, whose journal stores the new entry together with the removal of the old one.
extension BridgeSessionConnection {
    /// The number of dead letters; nil until they have all arrived on this shard.
    package var deadLetterCount: Int? { self.settledQueue?.session.state.queue.waitingCount }

    /// Copies a message that is in flight on `link` to the dead-letter queue, and then applies `ack` to `link`.
    ///
    /// - Returns: false if the message cannot be stored yet.
    package func addDeadLetter(_ ack: Ack, from link: BridgeSessionConnection, reason: String) -> Bool {
        guard let queue: BridgeQueue = self.settledQueue else { return false }
        self.shard.beginTick()
        var isDone: Bool = true
        link.withInFlight(ack.packetID) { entry, message in
            let properties: ByteBuffer = DeadLetter.properties(
                of: message,
                time: self.shard.shared.wallClock(),
                reason: reason
            )
            // The queue copies the message before the closure returns.
            properties.withUnsafeReadableBytes { (properties: UnsafeRawBufferPointer) -> Void in
                var letter: MessageView = message
                letter.properties = properties
                isDone = queue.adopt(letter, qos: entry.qos, retain: entry.retain)
            }
        }
        if isDone { link.apply(ack) }
        return isDone
    }

    /// Applies an acknowledgement directly. Sending it through the channel would put the removal of the message into a
    /// later transaction.
    private func apply(_ ack: Ack) {
        var packet: ByteBuffer = ByteBuffer()
        ShortPackets.write(ack.kind, packetID: ack.packetID, reason: ack.reason, version: .v5, into: &packet)
        let bytes: RawSpan = packet.readableBytesSpan
        // The packet is valid, and is of the kind that the message awaits.
        guard let frame = try? FrameScanner.next(in: bytes, from: 0, maximumPacketSize: .max) else { return }
        try? self.connection.onAck(AckView(frame: frame, in: bytes, version: .v5))
    }

    /// Moves the oldest dead letters that are in memory to the end of `link`'s queue, while that queue has room.
    ///
    /// - Returns: how many were moved.
    package func retryDeadLetters(limit: Int, on link: BridgeSessionConnection) -> Int {
        guard let source: BridgeQueue = self.settledQueue, let queue: BridgeQueue = link.settledQueue else { return 0 }
        self.shard.beginTick()
        var count: Int = 0
        while count < limit, queue.hasRoomForRetained, let entry = source.session.state.queue.nextWaiting() {
            var isDone: Bool = true
            source.session.state.queue.withRecord(of: entry) { record in
                guard var message: MessageView = MessageRecord.read(record) else { return }
                message.properties = DeadLetter.split(message.properties).own
                // An outdated value must not replace the current one at the remote broker.
                let retain: Bool = entry.retain && self.shard.isRetained(payloadOf: message)
                isDone = queue.adopt(message, qos: entry.qos, retain: retain)
            }
            guard isDone else { break }
            _ = source.session.state.queue.dropOldestWaiting()
            count += 1
        }
        self.shard.journal.storeChanges(of: source.session)
        self.shard.tails.read(of: source.session)
        link.connection.pump()
        return count
    }

    /// The session's queue; nil while the session is migrating or being merged.
    private var settledQueue: BridgeQueue? {
        guard let session, session.lifecycle.isSettled, session.cutover == nil, session.occasional.sink == nil
        else { return nil }
        return self.queue
    }
}

extension BridgeQueue {
    /// Appends a message from the bridge's other queue (outgoing or dead-letter), without deferring its storage. This
    /// queue's size limit applies.
    ///
    /// - Returns: false if the disk has no room for it.
    fileprivate func adopt(_ original: MessageView, qos: QoS, retain: Bool) -> Bool {
        var message: MessageView = original
        (message.qos, message.retain) = (qos, retain)
        if !retain { message.stamp = 0 }
        // The session's history may list the old identity as delivered.
        message.id = .absent
        self.shard.delivery.identify(&message)
        let bytes: Int = SpaceEstimate.row(MessageRecord.size(of: message))
        guard self.shard.shared.storage?.space?.fits(bytes: bytes) != false else { return false }
        guard self.makeRoom(for: message) else { return true }
        if self.session.state.hasLedger, message.id.isPresent {
            self.shard.reconciler.queued.insert(message.id, in: self.session)
        }
        guard self.session.state.storedNumber != 0 else {
            self.session.state.queue.append(message, SendOptions(qos: qos, retain: retain))
            return true
        }
        self.shard.delivery.beginMessage()
        self.shard.tails.enqueue(message, for: self.session, SendOptions(qos: qos, retain: retain))
        self.shard.delivery.beginMessage()
        return true
    }
}
