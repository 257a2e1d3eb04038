import DunlinClusterTypes
import NIOCore
import Protocol

/// Puts the messages of one `ReplayRound` in order: those of all nodes by time, then the live ones that have waited,
/// with each topic's retained value in its place.
struct ReplayAssembly {
    private struct Item {
        /// When the message was accepted, on the broker's clock.
        var time: UInt64
        /// The index in `messages`.
        var index: Int
        var topic: Int
        var stamp: UInt64
        var retain: Bool
    }

    private struct Topic {
        var name: [UInt8]
        /// The round's subscriptions that match the topic; empty if the client gets no messages on it.
        var subscriptions: [ReplayRound.Subscription]
    }

    private let round: ReplayRound
    private let progress: ReplayProgress
    private let session: Session
    private let shard: Shard
    private var messages: SessionQueue = SessionQueue()
    private var items: [Item] = []
    private var topics: [Topic] = []
    private var topicNumbers: [[UInt8]: Int] = [:]
    private(set) var isComplete: Bool = true
    /// The topics whose retained values are among the messages.
    private(set) var retainedTopics: Set<[UInt8]> = []

    init(_ round: ReplayRound, progress: ReplayProgress, session: Session, shard: Shard) {
        (self.round, self.progress, self.session, self.shard) = (round, progress, session, shard)
    }

    mutating func add(_ grant: FailoverReplay.Grant) {
        self.isComplete = grant.isComplete && self.shard.limits.memoryLevel == 0
        guard self.shard.limits.memoryLevel == 0 else { return }
        let own = self.session.publisherHash
        for source in grant.sources {
            let since = source.since.shifted(by: 0 &- source.shift)
            if source.buffer.evictedThrough >= since { self.isComplete = false }
            source.buffer.forEachEntry(since: since) { entry in
                guard var message = MessageRecord.read(entry.record),
                    message.id.sequence > grant.ticket.delivered[message.id.stream] ?? 0
                else { return }
                if message.expiry != 0 { message.expiry = max(1, message.expiry.shifted(by: source.shift)) }
                self.add(message, at: entry.time.shifted(by: source.shift), isOwn: entry.publisher == own)
            }
        }
        self.items.sort { ($0.time, $0.index) < ($1.time, $1.index) }
        self.keepNewest()
    }

    mutating func add(held: SessionQueue) {
        held.forEachWaiting { entry, record in
            guard let message = MessageRecord.read(record), !self.round.hasReplayed(message.id) else { return }
            let topic = self.number(of: message.topic)
            guard !self.topics[topic].subscriptions.isEmpty else { return }
            let item = self.store(
                message,
                topic: topic,
                at: .max,
                entry.qos,
                entry.retain,
                entry.subscriptionIdentifier
            )
            self.items.append(item)
        }
    }

    mutating func finish() -> SessionQueue {
        var inserted: [Int: [Item]] = [:]
        let positions = Dictionary(grouping: self.items.indices) { self.items[$0].topic }
        for (topic, own) in positions.sorted(by: { $0.key < $1.key }) {
            if let (position, item) = self.placeRetainedValue(of: topic, among: own) {
                inserted[position, default: []].append(item)
            }
        }
        var result = SessionQueue()
        for position in 0...self.items.count {
            for item in inserted[position, default: []] + self.items.dropFirst(position).prefix(1) {
                let entry = self.messages.entry(item.index)
                self.messages.withBytes(of: entry) { record in
                    guard let message = MessageRecord.read(record) else { return }
                    self.progress.onDelivered(message.id, now: self.shard.nowMilliseconds)
                    result.append(
                        message,
                        qos: entry.qos,
                        retain: item.retain,
                        subscriptionIdentifier: entry.subscriptionIdentifier
                    )
                }
            }
        }
        return result
    }

    private mutating func add(_ message: MessageView, at time: UInt64, isOwn: Bool) {
        let topic = self.number(of: message.topic)
        let matching = self.topics[topic].subscriptions.lazy.filter { !isOwn || !$0.options.noLocal }
        guard let subscription = matching.max(by: { $0.options.qos < $1.options.qos }) else { return }
        let qos = min(message.qos, QoS(rawValue: subscription.options.qos) ?? .atMostOnce)
        guard qos == .atMostOnce || !self.round.isResumed, self.mayDeliver(message) else { return }
        self.round.onReplayed(message.id)
        let retain = message.retain && subscription.options.retainAsPublished
        let item = self.store(message, topic: topic, at: time, qos, retain, subscription.identifier)
        self.items.append(item)
    }

    private func mayDeliver(_ message: MessageView) -> Bool {
        let now = self.shard.nowMilliseconds
        if message.id.isWill, self.shard.shared.wills.isSuperseded(message.id, asOf: .max) { return false }
        // The hook caches the current message, so begin a new one before calling the hook.
        self.shard.delivery.beginMessage()
        return message.remainingExpiry(nowMilliseconds: now) != 0
            && self.shard.delivery.hook?.allows(message, to: self.session, nowMilliseconds: now) != false
    }

    private mutating func number(of topic: UnsafeRawBufferPointer) -> Int {
        let name = [UInt8](topic)
        if let number = self.topicNumbers[name] { return number }
        let isWanted = self.progress.round(for: topic) === self.round && self.shard.mayRead(topic, self.session)
        let subscriptions = self.round.subscriptions.filter {
            isWanted && $0.matches(topic) && self.session.state.subscriptions[FilterKey($0.filter)] != nil
        }
        self.topicNumbers[name] = self.topics.count
        self.topics.append(Topic(name: name, subscriptions: subscriptions))
        return self.topics.count - 1
    }

    private mutating func store(
        _ message: MessageView,
        topic: Int,
        at time: UInt64,
        _ qos: QoS,
        _ retain: Bool,
        _ identifier: UInt32
    ) -> Item {
        self.messages.append(message, qos: qos, retain: retain, subscriptionIdentifier: identifier)
        return Item(
            time: time,
            index: self.messages.entries.count - 1,
            topic: topic,
            stamp: message.stamp,
            retain: retain
        )
    }

    /// A replay may fill half of the session's queue, so that it displaces no acknowledged message.
    private mutating func keepNewest() {
        var count = self.shard.configuration.maximumQueuedMessages / 2 - self.session.state.queue.waitingCount
        var bytes = self.shard.limits.queuedBytesMax / 2 - self.session.state.queue.byteCount
        let excess = self.items.lastIndex { item in
            count -= 1
            bytes -= Int(self.messages.entry(item.index).length)
            return count < 0 || bytes < 0
        }
        guard let excess else { return }
        self.items.removeFirst(excess + 1)
        self.isComplete = false
    }

    /// The retained value follows all older messages of its topic, and precedes the newer ones.
    ///
    /// - Returns: the message to insert and its position, unless the value is already in its place or not wanted.
    private mutating func placeRetainedValue(of number: Int, among positions: [Int]) -> (Int, Item)? {
        let (topic, shard) = (self.topics[number], self.shard)
        // The store compares the bytes in place.
        guard let entry = topic.name.withUnsafeBytes({ shard.shared.retained.entry(topic: $0) }),
            let subscription = topic.subscriptions.max(by: { $0.options.qos < $1.options.qos })
        else { return nil }
        let isWanted = topic.subscriptions.contains(where: \.wantsRetained) && !entry.isTombstone
        self.retainedTopics.insert(topic.name)
        let stamp = entry.stamp.rawValue
        let lastReplaced = positions.last { self.items[$0].stamp != 0 && self.items[$0].stamp < stamp }
        if let own = positions.last(where: { self.items[$0].stamp == stamp }), own > lastReplaced ?? -1 {
            if isWanted { self.items[own].retain = true }
            return nil
        }
        let time = shard.nowMilliseconds.shifted(
            by: Int64(clamping: entry.stamp.milliseconds) - Int64(clamping: shard.wallMilliseconds)
        )
        let lastOlder = positions.last { $0 == lastReplaced || !entry.isTombstone && self.items[$0].time < time }
        guard isWanted || lastOlder != nil else { return nil }
        var item: Item?
        self.withValue(of: entry, for: subscription) { assembly, message, qos in
            let retain = isWanted || subscription.options.retainAsPublished
            item = assembly.store(message, topic: number, at: time, qos, retain, subscription.identifier)
        }
        return item.map { (lastOlder.map { $0 + 1 } ?? 0, $0) }
    }

    /// Calls `body` with a retained value, or with an empty message if the value was deleted. The message's pointers
    /// are valid only during the call.
    private mutating func withValue(
        of entry: RetainedEntry,
        for subscription: ReplayRound.Subscription,
        _ body: (inout ReplayAssembly, MessageView, QoS) -> Void
    ) {
        guard !entry.isTombstone else {
            let empty = UnsafeRawBufferPointer(start: nil, count: 0)
            return entry.withTopic {
                body(
                    &self,
                    MessageView(topic: $0, properties: empty, payload: empty, qos: .atMostOnce, retain: true),
                    .atMostOnce
                )
            }
        }
        let delivery = RetainedDelivery(
            filter: subscription.filter,
            options: subscription.options,
            subscriptionIdentifier: 0
        )
        self.shard.forEachMessage(in: RetainedChunk(entries: [entry], next: nil), of: delivery, for: self.session) {
            body(&self, $0, $1)
        }
    }
}
