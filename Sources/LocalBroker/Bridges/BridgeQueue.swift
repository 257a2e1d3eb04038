import Logging
import NIOCore
import Protocol
import Support

/// Applies a bridge's policy to the queue of its session. Created on demand, and confined to the shard's event loop.
struct BridgeQueue {
    /// A queue without storage is a single buffer, which cannot exceed 4 GiB including its unused parts.
    private static let unstoredBytesMax: Int = 1 << 30
    /// The queue's limit while forwarding if the configured size is 0. It also limits the messages that accumulate
    /// during a migration.
    static let transientBytes: Int = 64 << 20
    /// Multiples of `queueMemoryBytes` for `residentBytes` and `tailThreshold`. They leave room for bursts, and for
    /// several full windows while a read from storage is pending.
    private static let residentFactor: Int = 16
    private static let forwardingFactor: Int = 128
    private static let excessPageBytesMax: Int = 4 << 20

    let shard: Shard
    let session: Session
    let bridge: BridgeSession

    /// Returns nil for the session of an ordinary client.
    @inline(__always)
    init?(_ session: Session, shard: Shard) {
        guard session.isBridge, let bridge = session.bridge else { return nil }
        self.shard = shard
        self.session = session
        self.bridge = bridge
    }

    var isForwarding: Bool { self.session.connection?.isParked == false }

    // MARK: Sizes

    /// The queue's size limit. An orphaned session gets the largest possible one, so that a node without the bridge's
    /// settings never trims the queue.
    var bytesMax: Int {
        let largest: Int = self.shard.shared.storage == nil ? Self.unstoredBytesMax : BrokerConfiguration.bytesMax
        guard let policy = self.bridge.policy else { return largest }
        guard let bytes: Int = policy.queueBytes else {
            // As for a client, the disk sets no limit while the queue temporarily takes twice its space.
            guard self.session.lifecycle.isSettled, self.session.occasional.sink == nil else {
                return largest
            }
            return min(self.shard.queueLimits.diskBytesMax(of: self.session, isConnected: false), largest)
        }
        return bytes == 0 ? Self.transientBytes : min(bytes, largest)
    }

    /// The limit that applies now. If the limit falls below the queue's size, that size serves as the limit until the
    /// queue has drained, so that neither a mistyped setting nor a shrinking share of the disk deletes a backlog.
    private func capacity() -> Int {
        let (limit, bytes): (Int, Int) = (self.bytesMax, self.session.state.queue.byteCount)
        guard self.session.phase == .present else { return max(limit, bytes) }
        let setting: Int? = self.bridge.policy?.queueBytes
        if self.bridge.oversize.map({ $0.setting != setting }) ?? true || bytes <= limit {
            self.bridge.oversize = (setting, bytes)
        }
        return max(limit, self.bridge.oversize?.bytes ?? 0)
    }

    /// The number of bytes by which a bridge's migrating session may exceed the in-memory size limit of a client's.
    var extraImageBytes: Int {
        2 * (self.bridge.policy?.queueBytes == nil ? Self.unstoredBytesMax : min(self.bytesMax, Self.unstoredBytesMax))
    }

    /// More of the tail is read when the waiting messages in memory take less than half of this many bytes.
    var residentBytes: Int { self.shard.shared.configuration.queueMemoryBytes * Self.residentFactor }

    /// New messages go to the tail once the waiting messages in memory take this many bytes.
    var tailThreshold: Int {
        guard self.isForwarding, self.shard.limits.memoryLevel == 0 else { return self.residentBytes }
        return self.shard.shared.configuration.queueMemoryBytes * Self.forwardingFactor
    }

    /// The size of the next read from the tail. The oldest messages must be read to be dropped, so pages grow until
    /// dropping keeps up with the publishers.
    var pageBytes: Int {
        let excess: Int =
            self.bridge.policy?.dropsOldest == true ? self.session.state.queue.byteCount - self.capacity() : 0
        return self.residentBytes / 2 + min(max(0, excess), Self.excessPageBytesMax)
    }

    /// Whether another copy of the queue, of this size, may have dropped messages while it was disconnected.
    func mayHaveShrunk(to bytes: Int) -> Bool {
        guard let policy = self.bridge.policy else { return true }
        // The share of the disk that applied then is not known, but it has a minimum.
        let mayBeFull: Bool = bytes > (policy.queueBytes == nil ? QueueLimits.shortQueueBytes : self.bytesMax) / 2
        return policy.maximumAgeSeconds != nil || (policy.dropsOldest && mayBeFull)
    }

    /// Whether memory pressure stops the growth of a queue that is not on disk. Such a queue is never shortened.
    var lacksMemory: Bool {
        self.shard.limits.memoryLevel > 0 && self.session.state.queue.byteCount >= self.shard.limits.queuedBytesMax
            && (self.shard.shared.storage == nil || !self.shard.shared.configuration.showsStorage)
    }

    // MARK: Adding

    /// Queues or sends a live or retained message, as the bridge's policy requires.
    ///
    /// - Parameters:
    ///   - subscribed: the highest QoS of the matching subscriptions.
    ///   - isReplayed: the message comes from the retained store. A replay waits for storage, so a full disk drops
    ///     nothing.
    @inline(never)
    func deliver(
        _ message: MessageView,
        subscribed: QoS,
        retain: Bool,
        isReplayed: Bool = false,
        _ context: inout PublishContext
    ) {
        guard let policy = self.bridge.policy, !Self.matchesOnlyMarkers(message),
            let qos: QoS = policy.qos(of: message, subscribed: subscribed)
        else { return }
        if retain, policy.isTwoWay, !self.bridge.hasReadRemote, message.isImportedValue() {
            return MissedRetained(queue: self).withholdImported()
        }
        guard qos != .atMostOnce else { return self.sendUnqueued(message, retain: retain) }
        guard policy.queueBytes != 0 || self.isForwarding else {
            MissedRetained(queue: self).add(message)
            return self.bridge.countDropped(1)
        }
        if isReplayed { self.countUnstored(MessageRecord.size(of: message)) }
        guard isReplayed || message.qos != .atMostOnce || self.admitUnacknowledged(message, &context) else {
            return MissedRetained(queue: self).add(message)
        }
        let delivery: Delivery = self.shard.delivery
        var queued: MessageView = message
        if qos > message.qos {
            queued.qos = qos
            // Merging two copies of the session removes duplicates by their identities.
            if !queued.id.isPresent { delivery.identify(&queued) }
        }
        if let seconds = policy.maximumAgeSeconds {
            let latest: UInt64 = self.shard.nowMilliseconds + UInt64(UInt32(clamping: seconds)) * 1_000
            queued.expiry = message.expiry == 0 ? latest : min(message.expiry, latest)
        }
        // A record that was modified for this bridge must not be shared with other sessions in storage.
        let isModified: Bool = queued.qos != message.qos || queued.expiry != message.expiry
        if isModified { delivery.storedMessage = 0 }
        self.bridge.isQueuingUnacknowledged = message.qos == .atMostOnce && qos == .atLeastOnce && !isReplayed
        if !self.bridge.isQueuingUnacknowledged { self.bridge.firstUnacknowledged = .max }
        delivery.enqueue(queued, for: self.session, SendOptions(qos: qos, retain: retain), &context)
        self.bridge.isQueuingUnacknowledged = false
        if isModified { delivery.storedMessage = 0 }
    }

    private func sendUnqueued(_ message: MessageView, retain: Bool) {
        let sentBefore: UInt64 = self.shard.statistics.messagesSent
        if self.isForwarding { self.session.connection?.send(message, SendOptions(qos: .atMostOnce, retain: retain)) }
        guard retain else { return }
        if self.shard.statistics.messagesSent == sentBefore {
            MissedRetained(queue: self).add(message)
        } else {
            self.bridge.unconfirmed.append(MissedRetained.Change(message))
        }
    }

    private static func matchesOnlyMarkers(_ message: MessageView) -> Bool {
        message.topic.first == UInt8(ascii: "$") && message.topic.starts(with: BridgeSession.prefix.utf8)
    }

    /// Applies backpressure and the disk space check to a QoS 0 message that is queued at a higher QoS. A QoS 1
    /// publisher gets both through its acknowledgements. Returns false if the message is dropped.
    private func admitUnacknowledged(_ message: MessageView, _ context: inout PublishContext) -> Bool {
        guard let storage = self.shard.shared.storage else { return true }
        let size: Int = MessageRecord.size(of: message)
        let fits: Bool = storage.space?.fits(bytes: SpaceEstimate.row(size)) != false
        guard fits, !self.bridge.unstored.isFull else {
            if !fits { storage.space?.onRefused(bytes: SpaceEstimate.row(size)) }
            self.noteDropped("storage is full, failing or too slow")
            return false
        }
        self.countUnstored(size)
        if self.bridge.unstored.slowsPublishers(now: self.shard.now) { context.stall = .slowConsumer }
        return true
    }

    private func countUnstored(_ size: Int) {
        guard self.shard.shared.storage != nil, let bytes = self.bridge.unstored.add(size: size, now: self.shard.now)
        else { return }
        self.shard.journal.whenStored {
            self.bridge.unstored.onStored(bytes, now: self.shard.now)
            self.session.connection?.pumpIfNeeded(self.session)
        }
    }

    // MARK: Dropping

    /// Makes room in the queue for a new message. Returns false if the new message was dropped instead.
    @inline(never)
    func makeRoom(for message: MessageView) -> Bool {
        if self.dropToFit(message) { return true }
        // A message larger than the whole queue is not recorded as missed, because it would be dropped again forever.
        if MessageRecord.size(of: message) + MessageID.size <= self.bytesMax {
            MissedRetained(queue: self).add(message)
        }
        return false
    }

    private func dropToFit(_ message: MessageView) -> Bool {
        guard let policy = self.bridge.policy else { return true }
        guard !self.lacksMemory else {
            self.noteDropped("memory is low, and the queue is not on disk (setting: --data)")
            return false
        }
        if policy.maximumAgeSeconds != nil { self.expired.discardOldest() }
        let allowed: Int = self.capacity() - MessageRecord.size(of: message)
        func fits(withAllowance: Bool) -> Bool {
            let allowance = withAllowance && allowed >= 0 ? ExpiredMessages.allowance(forBytes: allowed) : 0
            return self.session.state.queue.byteCount - allowance <= allowed
        }
        if fits(withAllowance: false) || self.expired.makeRoom(fits: fits) { return true }
        let excess: Int = self.session.state.queue.byteCount - allowed
        if policy.queueBytes == nil, self.shard.queueLimits.mayExceedDiskShare(by: excess, disconnectedAt: nil) {
            // The queue may keep this size, so that `trim` does not drop as much later.
            self.bridge.oversize = (nil, self.capacity() + excess + MessageID.size)
            return true
        }
        // A message that exceeds the whole queue must not empty it.
        let dropsOldest: Bool = policy.dropsOldest && allowed >= 0
        if dropsOldest { self.dropOldest(above: allowed) }
        self.shard.tails.read(of: self.session)
        // If the oldest messages are in storage, `trim` drops them when they have been read.
        if dropsOldest, self.session.state.queue.tail.count > 0 || self.session.state.queue.byteCount <= allowed {
            return true
        }
        self.noteDropped(Self.fullReason)
        return false
    }

    /// Drops the messages in memory that the policy no longer allows.
    func trim() {
        guard let policy = self.bridge.policy else { return }
        if policy.maximumAgeSeconds != nil { self.expired.discardOldest() }
        if policy.dropsOldest, policy.queueBytes != 0 { self.dropOldest(above: self.capacity()) }
    }

    private static let fullReason: String = "its queue is full (setting: queue-size, or add disk space)"

    private func dropOldest(above bytes: Int) {
        while self.session.state.queue.byteCount > bytes, let entry = self.session.state.queue.nextWaiting() {
            self.drop(entry)
            self.noteDropped(Self.fullReason)
        }
    }

    private var expired: ExpiredMessages { ExpiredMessages(shard: self.shard, session: self.session) }

    func drop(_ oldest: SessionQueue.Entry) {
        if oldest.retain {
            self.session.state.queue.withRecord(of: oldest) {
                MessageRecord.read($0).map(MissedRetained(queue: self).add)
            }
        }
        _ = self.session.state.queue.dropOldestWaiting()
        self.shard.journal.storeChanges(of: self.session)
        guard oldest.qos == .exactlyOnce, oldest.packetID != 0, self.bridge.needsRelease(),
            self.session.state.queue.find(oldest.packetID) == nil
        else { return }
        OwedReleases(shard: self.shard, session: self.session).insert(oldest.packetID)
        if self.isForwarding { self.session.connection?.freePacketID(oldest.packetID) }
    }

    private func noteDropped(_ reason: String) {
        self.shard.statistics.droppedQueueFull += 1
        self.shard.drops.noteDropped(of: self.session, .queueFull)
        guard self.bridge.dropLines.take(self.shard.now) else { return }
        self.shard.logger.warning(
            "dropping messages for a bridge: \(reason)",
            metadata: ["bridge": "\(self.bridge.name.logged)"]
        )
    }
}

@available(*, unavailable)
extension BridgeQueue: Sendable {}

extension SessionQueue {
    /// The oldest waiting message, if it is in memory. Without `mutating`, each call would copy the log.
    mutating func nextWaiting() -> Entry? {
        self.heldWaitingCount > 0 ? self.entry(self.inFlight + self.dropped) : nil
    }

    /// Derives `hasGaps` from the packet identifiers, because the flag survives neither a restart nor a migration. A
    /// bridge can drop so many messages that the next message has the identifier of a message in flight.
    mutating func updateGaps() {
        guard self.inFlight > 0, let next = self.nextWaiting(), next.packetID != 0 else { return }
        let cycle: Int = Int(UInt16.max)
        self.hasGaps = (Int(next.packetID) + cycle - Int(self.entry(0).packetID)) % cycle != self.inFlight
    }
}
