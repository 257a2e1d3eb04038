/// Compares the retained messages that a remote broker sends after a SUBSCRIBE with the local ones.
///
/// A remote value is not published if it equals the local value. Nor is it published if it would replace a local change
/// that the remote broker has yet to receive, because the two brokers would end up with each other's value.
struct RemoteRetained {
    /// How far two equal expiry times may appear to differ, because they are forwarded as whole seconds and delayed by
    /// the link.
    private static let expiryToleranceMilliseconds: UInt64 = 10_000

    /// Whether the unsent local changes are known by topic. If not, every local value of an outgoing topic prevails.
    let isExact: Bool
    /// The remote broker has a value for a topic that was last published here, so it has not lost its retained
    /// messages.
    private(set) var hasLocalTopics: Bool = false
    private let outgoingFilters: [[UInt8]]
    /// Hashes of the topics with queued changes.
    private var queuedTopics: Set<UInt64> = []
    /// Local changes from this timestamp on may reach the remote broker after the SUBSCRIBE.
    private let firstUnsentStamp: UInt64

    init(_ queue: BridgeQueue) {
        self.isExact = queue.hasAllChangesInMemory
        self.outgoingFilters = queue.outgoingSubscriptions.map(\.key.bytes)
        self.firstUnsentStamp = queue.bridge.unconfirmed.reduce(queue.shard.shared.makeStamp().rawValue) {
            min($0, $1.stamp)
        }
        let log: SessionQueue = queue.session.state.queue
        for entry in log.entries where entry.retain && entry.state != .done {
            log.withRecord(of: entry) { record in
                if let message = MessageRecord.read(record) { self.queuedTopics.insert(StableHash.hash(message.topic)) }
            }
        }
    }

    /// Whether to publish the message.
    mutating func admits(_ message: MessageView, to queue: BridgeQueue) -> Bool {
        let store: RetainedStore = queue.shard.shared.retained
        var isFromRemote: Bool = false
        var isImported: Bool = false
        var isUnchanged: Bool = false
        if let entry = store.message(topic: message.topic, nowMilliseconds: queue.shard.nowMilliseconds) {
            let expiry: UInt64 = entry.expiryMilliseconds ?? 0
            let difference: UInt64 = max(expiry, message.expiry) - min(expiry, message.expiry)
            entry.withRecord { (record: UnsafeRawBufferPointer) -> Void in
                guard let local: MessageView = MessageRecord.read(record) else { return }
                isFromRemote = queue.hasPublished(local)
                isImported = local.isImportedValue()
                isUnchanged = local.payload.elementsEqual(message.payload)
            }
            // A default expiry is not a change. Publishing the value again would also restart the interval.
            let hasDefaultExpiry: Bool = expiry != 0 && queue.shard.delivery.ingress?.rules.lifetime(of: message) != nil
            if difference > Self.expiryToleranceMilliseconds, !hasDefaultExpiry { isUnchanged = false }
        } else if queue.shard.delivery.ingress?.rules.lifetime(of: message) != nil {
            isUnchanged = SeenRetained(queue: queue).contains(message)
        }
        guard !isFromRemote, self.outgoingFilters.contains(where: message.matches) else { return !isUnchanged }
        let isQueued: Bool = self.queuedTopics.contains(StableHash.hash(message.topic))
        guard let stamp: HybridTimestamp = store.stamp(topic: message.topic) else { return !isQueued && !isUnchanged }
        if isQueued || stamp.rawValue >= self.firstUnsentStamp { return false }
        self.hasLocalTopics = true
        return (self.isExact || isImported) && !isUnchanged
    }
}

extension BridgeQueue {
    /// Whether every retained change that the remote broker lacks is in the part of the queue that is in memory.
    var hasAllChangesInMemory: Bool {
        self.session.state.queue.tail.count == 0 && self.session.occasional.sink == nil
            && self.session.state.retained.isEmpty
            && !MissedRetained(queue: self).isPending
    }

    /// Whether a later change of a queued retained message's topic exists, which the message must not overwrite.
    func isSuperseded(_ message: MessageView) -> Bool {
        message.stamp != 0 && self.shard.shared.retained.stamp(topic: message.topic)?.rawValue ?? 0 > message.stamp
    }
}
