import NIOCore
import Protocol

/// Sends messages to a client.
extension Connection {
    /// Sends a QoS 0 message that is encoded already.
    func send(encoded bytes: UnsafeRawBufferPointer, of message: MessageView) {
        // If a message is larger than MQTT allows, nothing was encoded.
        guard !bytes.isEmpty, bytes.count <= self.maximumPacketSize else {
            self.sendChanged(message, PublishHeader(version: self.version, qos: .atMostOnce)) { self.accepts($0) }
            return
        }
        guard self.accepts(bytes.count) else { return }
        self.countSent(message.payload.count)
        self.append { $0.writeBytes(bytes) }
    }

    /// Sends a QoS 0 message, or drops it if the client does not keep up.
    func send(_ message: MessageView, _ options: SendOptions) {
        let expiry = message.remainingExpiry(nowMilliseconds: self.shard.nowMilliseconds)
        if expiry == 0 {
            self.shard.statistics.droppedExpired += 1
            self.noteDropped(.expired)
            return
        }
        self.replay?.noteSending(message.id, retain: options.retain)
        let header = PublishHeader(
            version: self.version,
            qos: .atMostOnce,
            retain: options.retain,
            messageExpiryInterval: expiry,
            subscriptionIdentifier: options.subscriptionIdentifier
        )
        guard !self.topics.changesOutgoing, case let size = header.encodedLength(of: message),
            size <= self.maximumPacketSize
        else {
            self.sendChanged(message, header) { self.accepts($0) }
            return
        }
        guard self.accepts(size) else { return }
        self.countSent(message.payload.count)
        self.append(message, header)
    }

    /// Sends a message that may need a topic alias, or the removal of a mount point or a stamp, if `isRight` accepts
    /// its size. Returns whether it was sent.
    @discardableResult
    private func sendChanged(
        _ message: MessageView,
        _ header: PublishHeader,
        if isRight: (_ size: Int) -> Bool
    ) -> Bool {
        guard let message = self.topics.unmounted(message) else { return false }
        var header = header
        let outgoing = self.topics.withAlias(message, &header)
        let size = header.encodedLength(of: outgoing)
        guard size <= self.maximumPacketSize else { return self.sendWithoutStamp(outgoing, header, if: isRight) }
        guard isRight(size) else { return false }
        self.appendChanged(outgoing, header)
        return true
    }

    @inline(never)
    private func sendWithoutStamp(
        _ message: MessageView,
        _ header: PublishHeader,
        if isRight: (_ size: Int) -> Bool
    ) -> Bool {
        var properties = ByteBuffer()
        ArrivalStamp.copyOthers(from: message.properties, to: &properties)
        return properties.withUnsafeReadableBytes {
            var message = message
            message.properties = $0
            guard isRight(header.encodedLength(of: message)) else { return false }
            self.appendChanged(message, header)
            return true
        }
    }

    @inline(__always)
    private func appendChanged(_ message: MessageView, _ header: PublishHeader) {
        self.countSent(message.payload.count)
        self.append(message, header)
        self.topics.onSent(message, header)
    }

    @inline(__always)
    private func countSent(_ payloadCount: Int) {
        self.shard.statistics.messagesSent &+= 1
        self.shard.statistics.payloadBytesSent &+= UInt64(payloadCount)
    }

    @inline(__always)
    private func accepts(_ size: Int) -> Bool {
        size <= self.maximumPacketSize && self.backlog + size <= self.shard.limits.queuedBytesMax
            || self.acceptsOversized(size)
    }

    /// Decides whether to send a packet that exceeds the client's maximum packet size or the send buffer's limit.
    private func acceptsOversized(_ size: Int) -> Bool {
        guard size <= self.maximumPacketSize else {
            self.shard.statistics.droppedTooLarge += 1
            self.noteDropped(.tooLarge)
            return false
        }
        return self.hasRoom(for: size)
    }

    /// Whether a message can be sent without waiting in the queue: no other message is ahead of it, it need not be
    /// stored first, and it will be neither changed nor dropped.
    @inline(__always)
    func canSendAtOnce(_ message: MessageView, _ header: PublishHeader, of session: Session) -> Bool {
        (header.qos == .atLeastOnce || header.qos == .exactlyOnce && session.state.storedNumber == 0)
            && message.expiry == 0 && !self.topics.changesOutgoing && self.acceptsMessages
            && self.authorization.queueFilter == nil
            && !session.state.hasLedger && session.state.queue.canSendAtOnce(window: session.window)
            && header.encodedLength(of: message) <= self.maximumPacketSize && self.linkHasRoom(for: session)
    }

    /// - Parameter number: the number under which the message is stored; 0 if it is not.
    @inline(__always)
    func sendAtOnce(
        _ message: MessageView,
        _ header: PublishHeader,
        _ options: SendOptions,
        storedAs number: UInt64,
        of session: Session
    ) {
        var header = header
        // A session that ends with its connection never sends a message again, but its replay ticket names it.
        let isNeeded: Bool =
            session.state.expirySeconds > 0 || number != 0 || options.share != 0 || session.followsReplay
            || self.shard.events.wants(.acknowledged)
        header.packetID = session.state.queue.appendSent(message, options, storedAs: number, keepsRecord: isNeeded)
        if session.followsReplay { self.replay?.noteSending(message.id, retain: header.retain) }
        self.countSent(message.payload.count)
        self.paced { self.append(message, header) }
        self.progress.onMessageSent()
    }

    /// Calls `pump` only if it may have work, which is not the case after most acknowledgements.
    @inline(__always)
    func pumpIfNeeded(_ session: Session) {
        if session.state.queue.hasUnsent || session.state.queue.hasChanges || session.mayBeReplaying
            || self.authorization.queueFilter != nil
        {
            self.pump()
        }
    }

    /// Moves queued messages into the connection, as far as the client's window and the socket allow.
    func pump() {
        guard let session = self.session, self.core.phase == .connected, !session.pausesForJobs,
            session.jobsInTransit == nil
        else { return }
        while session.state.queue.canResend(window: session.window), self.acceptsNextMessage(of: session) {
            session.state.queue.resendNext { entry, record in self.resend(entry, record) }
        }
        if session.mayBeReplaying { self.wills.advanceGate(by: 0, of: session) }
        if self.isBridgeLink { session.state.queue.updateGaps() }
        while session.state.queue.canSend(window: session.window), self.acceptsNextMessage(of: session) {
            session.state.queue.sendNext { entry, record in self.send(entry, record, isDuplicate: false) }
            if self.isBridgeLink { session.state.queue.updateGaps() }
            if session.mayBeReplaying { self.wills.advanceGate(by: 1, of: session) }
        }
        if !self.withheldJobs.isEmpty { self.jobs.unblockQueue(of: session) }
        if self.authorization.queueFilter != nil, !session.state.queue.hasUnsent { self.authorization.onQueueDrained() }
        if session.state.occasional.carriedIdentifiers.count > 0 { self.releaseCarriedIdentifiers(of: session) }
        self.shard.journal.storeChanges(of: session)
        self.shard.tails.read(of: session)
        if session.mayBeReplaying { self.pumpRetained() }
    }

    /// Sends PUBREL for the packet identifiers that only a merged copy of the session had in use, so that the client
    /// does not drop new messages with them as duplicates. They remain in `owedReleases` until PUBCOMP arrives.
    func sendOwedReleases() {
        guard let session = self.session, session.state.occasional.owedReleases.count > 0, !self.isParked else {
            return
        }
        for packetID in session.state.occasional.owedReleases.all {
            if session.state.queue.find(packetID) != nil {
                OwedReleases(shard: self.shard, session: session).remove(packetID)
            } else {
                self.freePacketID(packetID)
            }
        }
    }

    /// Frees the packet identifiers of merged messages that were dropped or moved instead of being sent.
    private func releaseCarriedIdentifiers(of session: Session) {
        guard !session.state.queue.hasUnsent, session.occasional.sink == nil else { return }
        let remaining: PacketIDSet = exchange(&session.state.occasional.carriedIdentifiers, with: PacketIDSet())
        for packetID in remaining.all { OwedReleases(shard: self.shard, session: session).insert(packetID) }
        self.sendOwedReleases()
    }

    /// Sends PUBREL for an identifier that the client may hold, although no message in flight has it.
    func freePacketID(_ packetID: UInt16) {
        guard !self.releasedUnknown.contains(packetID) else { return }
        _ = self.releasedUnknown.insert(packetID)
        self.acknowledge(.pubRel, packetID, .success)
    }

    /// Consults the session's ledger before a queued message is sent. The caller is modifying the session's queue, so
    /// this must access only other fields of its state.
    ///
    /// - Returns: false if the client has this message already, or another entry is delivering it.
    private func passesLedger(_ message: MessageView, _ entry: SessionQueue.Entry, isDuplicate: Bool) -> Bool {
        guard let session = self.session, let releasesFirst = session.state.readLedger({ $0.releasesFirst }),
            entry.qos != .atMostOnce
        else { return true }
        var isNew: Bool = true
        if message.id.isPresent {
            let id: MessageID = MessageID(of: message, entry, shares: session.state.shares)
            let wasRestated: Bool = entry.share == 0 && !isDuplicate && session.state.hasRestated(message)
            isNew =
                !wasRestated && session.state.readHistory { $0.all.contains(id) } != true
                && session.deliveriesInFlight.insert(id).inserted
        }
        guard entry.qos == .exactlyOnce else { return isNew }
        let mayHaveBeenSent: Bool = isDuplicate || session.state.ledger?.mayHaveSent(entry.packetID) == true
        if isNew ? releasesFirst && !mayHaveBeenSent : mayHaveBeenSent {
            self.freePacketID(entry.packetID)
        }
        return isNew
    }

    /// Retransmits a PUBLISH or PUBREL that an earlier connection left unfinished. Returns false if the message is not
    /// sent, for example because it is too large for this client. It then counts as delivered. [MQTT-3.1.2-25]
    private func resend(_ entry: SessionQueue.Entry, _ record: RecordView) -> Bool {
        guard entry.state == .awaitingComplete else { return self.send(entry, record, isDuplicate: true) }
        self.release(entry.packetID, isStored: entry.message != 0)
        return true
    }

    /// Sends a queued message. False if it has expired, or is too large or forbidden for this client.
    private func send(_ entry: SessionQueue.Entry, _ record: RecordView, isDuplicate: Bool) -> Bool {
        guard let message = MessageRecord.read(record) else {
            preconditionFailure("a session's log holds only records that this process wrote")
        }
        if self.authorization.queueFilter?.allows(message.topic) == false
            || self.topics.changesOutgoing && self.topics.unmounted(message) == nil
        {
            self.noteDiscarded(entry, .notAuthorized)
            // The client may already have received this message. Without PUBREL, it would mistake the next message with
            // the same identifier for a duplicate.
            if isDuplicate, entry.qos == .exactlyOnce {
                _ = self.releasedUnknown.insert(entry.packetID)
                self.acknowledge(.pubRel, entry.packetID, .success)
            }
            return false
        }
        let expiry: UInt32? =
            message.expiry == 0
            ? nil : message.remainingExpiry(nowMilliseconds: self.shard.downtime.expiryTime(ofMessage: entry.message))
        if expiry == 0, !isDuplicate {
            if entry.qos == .exactlyOnce, let session, session.bridge?.needsRelease() == true {
                OwedReleases(shard: self.shard, session: session).insert(entry.packetID)
                self.freePacketID(entry.packetID)
            }
            if let session, let queue = BridgeQueue(session, shard: self.shard) {
                MissedRetained(queue: queue).add(message)
            }
            self.shard.statistics.droppedExpired += 1
            self.noteDropped(.expired)
            self.noteDiscarded(entry, .messageExpired)
            return false
        }
        if message.id.isWill, let session,
            self.shard.wills.drops(message.id, mergedAt: session.state.occasional.mergeEpoch)
        {
            let mayHaveBeenSent: Bool = isDuplicate || session.state.ledger?.mayHaveSent(entry.packetID) == true
            if entry.qos == .exactlyOnce, mayHaveBeenSent { self.freePacketID(entry.packetID) }
            return false
        }
        var job: MessageID?
        if entry.share != 0, self.shard.checksCompletedJobs(at: entry.qos), message.id.isPresent, let session {
            job = MessageID(of: message, entry, shares: session.state.shares)
        }
        // Skip a job that a member has received or that another connection is delivering. A QoS 2 retransmission is
        // sent anyway, because its exchange has begun and must be finished.
        if let job, !isDuplicate || entry.qos != .exactlyOnce, self.shard.shared.completedJobs.contains(job, for: self)
        {
            return false
        }
        if entry.share != 0, entry.qos == .atLeastOnce, self.jobs.withholds(message, entry) { return true }
        guard self.passesLedger(message, entry, isDuplicate: isDuplicate) else { return false }
        let isCarried: Bool =
            entry.qos == .exactlyOnce
            && self.session?.state.occasional.carriedIdentifiers.contains(entry.packetID) == true
        let header = PublishHeader(
            version: self.version,
            qos: entry.qos,
            dup: isDuplicate || isCarried,
            retain: entry.retain && !(isDuplicate && self.isBridgeLink && self.hasForwardedNewer(of: message)),
            packetID: entry.packetID,
            messageExpiryInterval: expiry,
            subscriptionIdentifier: entry.subscriptionIdentifier
        )
        self.replay?.noteSending(message.id, retain: header.retain)
        guard self.paced({ self.sendIfAccepted(message, header) }) else {
            if let session {
                session.deliveriesInFlight.remove(MessageID(of: message, entry, shares: session.state.shares))
            }
            self.shard.statistics.droppedTooLarge += 1
            self.noteDropped(.tooLarge)
            self.noteDiscarded(entry, .tooLarge)
            return false
        }
        if message.id.isPresumed { self.shard.wills.onDelivered(presumed: message.id) }
        if let job, entry.qos == .exactlyOnce { self.shard.shared.completedJobs.onSent(job, by: self) }
        if isCarried { _ = self.session?.state.occasional.carriedIdentifiers.remove(entry.packetID) }
        if message.stamp != 0, entry.share == 0, let session {
            self.shard.retainedCatchUp.onSent(message, to: session.clientID, hasLedger: session.state.hasLedger)
        }
        self.progress.onMessageSent()
        return true
    }

    private func noteDiscarded(_ entry: SessionQueue.Entry, _ reason: DiscardReason) {
        if entry.qos != .atMostOnce, let session { self.shard.drops.noteDiscarded(of: session, reason) }
    }

    private func sendIfAccepted(_ message: MessageView, _ header: PublishHeader) -> Bool {
        guard !self.topics.changesOutgoing, header.encodedLength(of: message) <= self.maximumPacketSize else {
            return self.sendChanged(message, header) { $0 <= self.maximumPacketSize }
        }
        self.countSent(message.payload.count)
        self.append(message, header)
        return true
    }
}

/// A QoS 0 message, encoded once for all its receivers with the same protocol version.
struct PublishTemplate {
    private var v3 = ByteBuffer()
    private var v5 = ByteBuffer()

    /// Begins the next message.
    mutating func reset() {
        self.v3.moveWriterIndex(to: 0)
        self.v5.moveWriterIndex(to: 0)
    }

    mutating func withBytes(
        of message: MessageView,
        version: ProtocolVersion,
        _ body: (UnsafeRawBufferPointer) -> Void
    ) {
        if version == .v5 {
            Self.fill(&self.v5, message, version)
            self.v5.withUnsafeReadableBytes(body)
        } else {
            Self.fill(&self.v3, message, version)
            self.v3.withUnsafeReadableBytes(body)
        }
    }

    private static func fill(_ buffer: inout ByteBuffer, _ message: MessageView, _ version: ProtocolVersion) {
        guard buffer.readableBytes == 0 else { return }
        PublishHeader(version: version, qos: .atMostOnce).encode(message, into: &buffer)
    }
}

extension PublishHeader {
    /// The size of the whole packet, in bytes.
    func encodedLength(of message: MessageView) -> Int {
        self.encodedLength(
            topicLength: message.topic.count,
            propertiesLength: self.version == .v5 ? message.properties.count : 0,
            payloadLength: message.payload.count
        )
    }

    /// Appends the packet. Appends nothing if it would be larger than MQTT allows: a message grows a little from MQTT 3
    /// to MQTT 5.
    func encode(_ message: MessageView, into buffer: inout ByteBuffer) {
        self.encode(topic: message.topic, properties: message.properties, payload: message.payload, into: &buffer)
    }
}
