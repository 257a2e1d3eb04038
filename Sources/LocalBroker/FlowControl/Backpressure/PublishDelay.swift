import DunlinClusterTypes
import Logging
import NIOCore
import Protocol
import Support

/// A QoS 1 or 2 message that could not be accepted when it arrived.
final class UnroutedMessage {
    let packet: PublishedPacket
    let topicHash: UInt64
    let refusal: Delivery.Refusal
    /// Empty if there was no room for the message, so that its client must retransmit it.
    private var record = ByteBuffer()

    init(_ message: MessageView, _ packet: PublishedPacket, _ refusal: Delivery.Refusal, hasRecord: Bool) {
        self.packet = packet
        self.topicHash = StableHash.hash(message.topic)
        self.refusal = refusal
        if hasRecord { MessageRecord.append(message, qos: message.qos, to: &self.record) }
    }

    var hasRecord: Bool { self.record.readableBytes > 0 }
    var byteCount: Int { self.record.capacity }

    /// Returns nil if the message was not kept. The view is valid only within `body`.
    func withMessage<Result>(_ body: (MessageView) -> Result) -> Result? {
        self.record.withUnsafeReadableBytes { MessageRecord.read($0).map(body) }
    }
}

/// The messages of one connection that wait for the end of a fault.
///
/// Owned by the shard's event loop.
final class DelayedMessages {
    private static let bytesMax: Int = 1 << 20

    /// When the delay began, or when a delayed message last made progress.
    var lastProgress: NIODeadline
    fileprivate var timer = BackoffTimer()
    /// The peers' confirmations that PUBREC packets wait for, while a retry has taken those packets out of their queue.
    fileprivate var receiptsInRetry: [PeerPromise] = []
    fileprivate var unrouted: [UnroutedMessage] = []
    private(set) var packetIDs = PacketIDSet()
    /// Why the first message on each topic waits, by the topic's hash. Later ones must not overtake it.
    fileprivate var topics: [UInt64: Delivery.Refusal] = [:]
    private var byteCount: Int = 0

    init(now: NIODeadline) {
        self.lastProgress = now
    }

    /// The first message always has room, so that every client can make progress.
    fileprivate func hasRoom(isMemoryShort: Bool) -> Bool {
        self.unrouted.isEmpty || !isMemoryShort && self.byteCount < Self.bytesMax
    }

    fileprivate func add(_ message: UnroutedMessage) {
        self.unrouted.append(message)
        if self.topics[message.topicHash] == nil { self.topics[message.topicHash] = message.refusal }
        _ = self.packetIDs.insert(message.packet.packetID)
        self.byteCount += message.byteCount
    }

    fileprivate func takeAll() -> [UnroutedMessage] {
        (self.packetIDs, self.topics, self.byteCount) = (PacketIDSet(), [:], 0)
        return exchange(&self.unrouted, with: [])
    }
}

@available(*, unavailable)
extension DelayedMessages: Sendable {}

/// Gives every PUBLISH an acknowledgement, a refusal or a closed connection, even during a fault.
///
/// A message that cannot be accepted or stored waits, because few applications publish again after a refusal. If the
/// fault lasts, an MQTT 5 client gets a refusal. MQTT 3 has no refusals, and its clients retransmit only on a new
/// connection.
struct PublishDelay {
    let connection: Connection

    private var delayed: DelayedMessages? { self.connection.delayed }
    private var shard: Shard { self.connection.shard }

    /// How long an MQTT 3 client waits for an acknowledgement before the broker closes its connection. The time varies
    /// so that clients do not reconnect together.
    private var closingDelay: TimeAmount { .seconds(20 + Int64(self.connection.id % 5)) }

    /// Whether reading pauses until a resumed session is replicated. If replication takes long, reading continues and
    /// the client's QoS 2 messages are delayed instead, so that its acknowledgements are still read.
    func stallsForReplica(of session: Session) -> Bool {
        self.shard.now + SessionMigration.replicaTimeout - .milliseconds(500) < session.occasional.replicaAwaitedUntil
            && !self.connection.isEnding
    }

    @inline(__always)
    private func awaitsReplica(_ packet: PublishedPacket) -> Bool {
        packet.qos == .exactlyOnce
            && self.shard.now < self.connection.session?.occasional.replicaAwaitedUntil ?? .distantPast
            && !self.connection.isEnding
    }

    /// Returns whether a new QoS 1 or 2 message is to be routed as usual. Otherwise this call has dealt with it.
    @inline(__always)
    func admits(_ message: MessageView, _ packet: PublishedPacket) -> Bool {
        // The message stays unacknowledged, so the client sends it again on its next connection.
        if self.connection.core.isFinishing { return false }
        if self.delayed == nil, !packet.isRepeated, !self.awaitsReplica(packet),
            self.connection.delivery.refusal(of: message) == nil
        {
            return true
        }
        return self.admitsDuringFault(message, packet)
    }

    @inline(never)
    private func admitsDuringFault(_ message: MessageView, _ packet: PublishedPacket) -> Bool {
        // Some clients retransmit after a timeout. Acknowledging the delayed original also answers the retransmission.
        let mayBeDuplicate: Bool = packet.isRepeated || packet.qos == .exactlyOnce
        if mayBeDuplicate, self.delayed?.packetIDs.contains(packet.packetID) == true { return false }
        guard let refusal = self.delayed?.topics[StableHash.hash(message.topic)] ?? self.refusal(of: message, packet)
        else { return true }
        if self.routesWithoutStorage(message, packet, despite: refusal) { return false }
        self.connection.delivery.note(refusal, of: message)
        let hasRoom: Bool = self.delayed?.hasRoom(isMemoryShort: self.shard.limits.memoryLevel > 0) ?? true
        guard self.waits(for: refusal), hasRoom || self.connection.version != .v5 else {
            self.reject(packet, because: refusal)
            return false
        }
        self.postpone(UnroutedMessage(message, packet, refusal, hasRecord: hasRoom))
        if self.connection.acknowledgements.isOverfull || self.delayed?.unrouted.count ?? 0 > Int(UInt16.max) {
            self.connection.onIdentifiersReused()
        }
        return false
    }

    private func refusal(of message: MessageView, _ packet: PublishedPacket) -> Delivery.Refusal? {
        if let refusal = self.connection.delivery.refusal(of: message) { return refusal }
        if self.awaitsReplica(packet) { return .unreplicatedSession }
        if packet.isRepeated, message.retain, self.lacksRetainedRoom(for: message) { return .retainedFull }
        // Hold back a retransmission while writes fail. Its original may have been routed without being stored, and
        // every reconnect would then queue another copy.
        guard packet.isRepeated, let refusal = self.connection.delivery.writeRefusal else { return nil }
        return self.connection.delivery.needsDiskSpace(message) ? refusal : nil
    }

    /// Whether an MQTT 3 client's retransmitted retained message must wait. Closing each new connection for it would
    /// keep all of the client's other messages out.
    private func lacksRetainedRoom(for message: MessageView) -> Bool {
        guard self.connection.version != .v5, !message.payload.isEmpty else { return false }
        // The record also has a header, and may name the publisher.
        let bytes: Int = 2 * message.topic.count + message.properties.count + message.payload.count + 64
        let shared: BrokerShared = self.shard.shared
        return shared.retained.refusesNewTopic(message.topic, bytes: bytes, room: shared.retainedRoom)
    }

    /// Refuses a message that the retained store has not taken. In MQTT 3, that means closing the connection.
    func refuseUnretained(_ packet: PublishedPacket) {
        guard self.connection.version == .v5 else { return self.closeForRetransmission() }
        self.connection.refuse(packet, .quotaExceeded, "the retained message store is full")
    }

    /// Routes a message that does not fit on the disk, if it need not be stored. Returns whether it did.
    private func routesWithoutStorage(
        _ message: MessageView,
        _ packet: PublishedPacket,
        despite refusal: Delivery.Refusal
    ) -> Bool {
        guard refusal == .storage, let session = self.connection.session,
            self.delayed?.topics[StableHash.hash(message.topic)] == nil,
            !packet.isRepeated || self.connection.delivery.writeRefusal == nil,
            self.connection.delivery.queueRefusal(of: message) == nil,
            let unstored = UnstoredDelivery(message, on: self.shard)
        else { return false }
        self.delayed?.lastProgress = self.shard.now
        unstored.perform(bytes: message.payload.count) {
            self.connection.routeAtLeastOnce(message, packet, session, $0)
        }
        return true
    }

    private func waits(for refusal: Delivery.Refusal) -> Bool {
        guard self.connection.version == .v5, refusal != .unreplicatedSession else { return true }
        // Other refusals are sent at once, because the operator has configured them. A bridge does not wait either,
        // because it arranges for its messages to be sent again.
        guard refusal == .storage, !self.connection.isBridgeLink else { return false }
        let now: NIODeadline = self.shard.now
        let since: NIODeadline = min(self.shard.shared.storageFault.since ?? now, self.delayed?.lastProgress ?? now)
        return now - since < self.shard.shared.configuration.refusalDelay.settingTime
    }

    private func reject(_ packet: PublishedPacket, because refusal: Delivery.Refusal) {
        self.connection.refuse(
            packet,
            .quotaExceeded,
            refusal == .queueFull ? "a subscriber's queue is full" : Connection.storageFails
        )
    }

    private func postpone(_ message: UnroutedMessage) {
        self.beginDelay()
        self.delayed?.add(message)
        // Only MQTT 5 messages take a place in the acknowledgement queue. An MQTT 3 message cannot be refused and may
        // be delayed again on every new connection, so it must not hold up the acknowledgements of other topics.
        guard self.connection.version == .v5 else { return }
        let kind: AckKind = message.packet.qos == .atLeastOnce ? .pubAck : .pubRec
        self.connection.acknowledgements.append(
            PendingAcknowledgements.Entry(
                kind: kind,
                packetID: message.packet.packetID,
                reason: .success,
                unrouted: message
            )
        )
    }

    /// Returns whether a routed message whose write has failed waits for another attempt.
    func delaysUnstored() -> Bool {
        guard self.waits(for: self.connection.delivery.writeRefusal ?? .storage) else { return false }
        self.beginDelay()
        return true
    }

    private func beginDelay() {
        guard self.delayed == nil else { return }
        self.connection.delayed = DelayedMessages(now: self.shard.now)
        self.scheduleRetry()
    }

    // MARK: Retrying

    private func scheduleRetry() {
        self.delayed?.timer.schedule(on: self.shard) { [weak connection] in connection?.delay.retryDelayed() }
    }

    /// Retries the delayed messages at once if the oldest can now be accepted, so that new messages on other topics do
    /// not overtake them.
    func retryDelayedIfAdmitted() {
        guard let oldest: UnroutedMessage = self.delayed?.unrouted.first else { return }
        if oldest.withMessage({ self.refusal(of: $0, oldest.packet) == nil }) == true { self.retryDelayed() }
    }

    private func retryDelayed() {
        guard let delayed = self.delayed, let session = self.connection.session else { return }
        // Keep the open receipts available during the retry, because routing can close the connection, and closing
        // passes them to the session.
        delayed.receiptsInRetry = self.connection.acknowledgements.openReceipts
        let unrouted: [UnroutedMessage] = delayed.takeAll()
        var hasUnstored: Bool = false
        for var entry in self.connection.acknowledgements.takeAll() where self.connection.isOpen {
            if let message: UnroutedMessage = entry.unrouted {
                self.retry(message, of: session)
                continue
            }
            if entry.outcome == .failed, self.delaysUnstored() {
                // The writer repeats failed changes, so a later complete write includes the message.
                self.shard.journal.requireWrite()
                (entry.storage, entry.peers, entry.awaitsEarlierMessages) = (
                    self.shard.journal.awaitStorage(for: self.connection), nil, true
                )
            }
            hasUnstored = hasUnstored || entry.awaitsEarlierMessages
            self.connection.acknowledgements.append(entry)
        }
        delayed.receiptsInRetry = []
        for message in unrouted where self.connection.version != .v5 && self.connection.isOpen {
            self.retry(message, of: session)
        }
        if !hasUnstored, delayed.unrouted.isEmpty { self.connection.delayed = nil }
        self.connection.releaseAcknowledgements()
        guard self.delayed === delayed else { return }
        let isOverdue: Bool =
            self.connection.version != .v5 && self.shard.now - delayed.lastProgress >= self.closingDelay
        if isOverdue || delayed.unrouted.first?.hasRecord == false && self.connection.acknowledgements.isEmpty {
            self.closeForRetransmission()
        } else {
            self.scheduleRetry()
        }
    }

    private func retry(_ unrouted: UnroutedMessage, of session: Session) {
        let packet: PublishedPacket = unrouted.packet
        guard unrouted.hasRecord else { return self.postpone(unrouted) }
        unrouted.withMessage { (message: MessageView) -> Void in
            if let refusal = self.delayed?.topics[unrouted.topicHash] ?? self.refusal(of: message, packet) {
                if self.routesWithoutStorage(message, packet, despite: refusal) { return }
                return self.waits(for: refusal) ? self.postpone(unrouted) : self.reject(packet, because: refusal)
            }
            self.delayed?.lastProgress = self.shard.now
            if packet.qos == .atLeastOnce {
                self.connection.routeAtLeastOnce(message, packet, session)
            } else {
                self.connection.routeExactlyOnce(message, packet, session)
            }
        }
    }

    private func closeForRetransmission() {
        // Acknowledge the messages that have been accepted meanwhile, or the client would send duplicates of them.
        for entry in self.connection.acknowledgements.all where entry.outcome ?? .stored == .stored {
            for packetID in entry.packetIDs { self.connection.acknowledge(entry.kind, packetID, entry.reason) }
        }
        self.connection.log(
            .info,
            "disconnecting client: its messages could not be accepted; it must reconnect and retransmit them"
        )
        self.connection.disconnect(.quotaExceeded)
    }
}

extension Connection {
    var openReceipts: [PeerPromise] { self.acknowledgements.openReceipts + (self.delayed?.receiptsInRetry ?? []) }
}
