import HeapModule
import NIOCore
import Protocol
import Synchronization

/// The state that the link loop shares with all shards about retained messages that arrive late.
final class RetainedConflicts: Sendable {
    /// Until this time of the broker's clock, shards record which retained values their subscribers receive.
    fileprivate let watchedUntil: Atomic<UInt64> = Atomic(0)
    /// A peer is sending its outbox, which may have the values that subscribers lack.
    fileprivate let expectsBacklog: Atomic<Bool> = Atomic(false)
}

/// Sends a topic's retained value again to those subscribers of one shard whose last message had another value.
///
/// After a network partition, values arrive in any order: in backlogs, in merged queues, and as repairs of the retained
/// store. All of those messages are delivered as usual, and the value that won follows once the topic is quiet.
///
/// A queued value can also outlive every retained store that had it. This node's store then adopts the queued value.
///
/// Owned by the shard's event loop.
final class RetainedCatchUp {
    /// A subscriber's state for one topic.
    private enum Progress {
        case winner
        /// The winning value came as a repair of the store while the subscriber was connected, and the subscriber has
        /// had no message since. An offline session gets the original message instead, from a backlog or a merge.
        case missedRepair
        /// The subscriber's last message had an older value. The winning value may follow in its queue.
        case olderValue
    }

    private struct Topic {
        /// The highest timestamp seen.
        var winner: UInt64 = 0
        var isRepaired: Bool = false
        var subscribers: [ClientID: Progress] = [:]
        /// A hash of each subscriber's last payload. A will can be published twice, with different timestamps.
        var lastPayloads: [ClientID: UInt64] = [:]
        /// The winner's record, if it was delivered before the store had it.
        var unstored: [UInt8] = []
        var due: NIODeadline = .distantPast
    }

    private static let quietTime: TimeAmount = .seconds(1)
    /// How long a delivery is remembered for a repair that may follow.
    private static let memoryTime: TimeAmount = .seconds(10)
    /// How long a queue that never empties may delay the winner.
    private static let queueTimeMax: TimeAmount = .seconds(60)
    /// How long a peer's outbox may delay the winner. The peer may be keeping those messages for another node.
    private static let backlogTimeMax: TimeAmount = .seconds(3)
    /// How long the store may take to catch up with a delivered value. Peers repair it after three heartbeats.
    private static let storeTimeMax: TimeAmount = .seconds(4)
    /// How much longer a presumed will waits, so that its client's node can refute it. Links take two heartbeats to
    /// relay the will's epoch and the answer. The rest covers a node that stalls too briefly to be declared dead.
    private static let refutationTime: TimeAmount = .seconds(6)
    private static let deliveriesMax: Int = 100_000
    /// How many resent values a ledger remembers, so that their original messages are skipped.
    private static let restatedMax: Int = 4_096
    private static let unstoredBytesMax: Int = 4 << 20
    private static let subscriptionIdentifierProperty: UInt8 = 0x0B
    private static let topicsPerTurn: Int = 1_000

    private unowned let shard: Shard
    private var topics: [[UInt8]: Topic] = [:]
    private var deliveryCount: Int = 0
    private var unstoredBytes: Int = 0
    /// The topics for which each subscriber has `Progress.olderValue`.
    private var outdated: [ClientID: Set<[UInt8]>] = [:]
    /// The topics that were due at the last search. Sorting them all at once would stall the shard.
    private var ready: Heap<BytesPlace> = Heap()
    private var matches = RouteMatches()
    private var isScheduled: Bool = false

    init(_ shard: Shard) {
        self.shard = shard
    }

    // MARK: On the link shard

    /// A peer's retained message has lost against the stored one, and is about to be delivered.
    func onLateMessage() {
        let until: UInt64 = self.shard.nowMilliseconds + UInt64(Self.memoryTime.nanoseconds / 1_000_000)
        self.shard.shared.retainedConflicts.watchedUntil.store(until, ordering: .relaxed)
    }

    /// A topic's value was set by a repair, or by a message that not all of its subscribers receive.
    ///
    /// - Parameter heldPayloadHash: if the value is a will that may be false, a hash of the payload that subscribers
    ///   still have.
    func onRepaired(_ value: MessageView, heldPayloadHash: UInt64? = nil) {
        // A will goes to every shard even without subscribers, because its client may have to be disconnected.
        var shards: Set<Int> = PublicationTime.of(value) == nil ? [] : Set(0..<self.shard.shared.shardCount)
        self.forEachRoute(to: value.topic) { shards.insert(Int($0.subscriber.shard)) }
        guard !shards.isEmpty else { return }
        self.onLateMessage()
        let (topic, stamp): ([UInt8], UInt64) = ([UInt8](value.topic), value.stamp)
        for index in shards.sorted() {
            self.shard.shared.mailboxes[index].post(
                .command { $0.retainedCatchUp.recordRepair(of: topic, stamp, heldPayloadHash: heldPayloadHash) }
            )
        }
    }

    // MARK: Recording

    private func recordRepair(of name: [UInt8], _ stamp: UInt64, heldPayloadHash: UInt64?) {
        self.shard.beginTick()
        var clients: [ClientID] = []
        var bridges: [BridgeQueue] = []
        // The pointer does not leave the closure.
        name.withUnsafeBytes { name in
            self.forEachSubscriber(to: name) { _, session in
                if Self.isConnected(session) { clients.append(session.clientID) }
                if session.phase == .present, let queue = BridgeQueue(session, shard: self.shard) {
                    bridges.append(queue)
                }
            }
        }
        for queue in bridges { MissedRetained(queue: queue).correctPresumedWills(on: [name]) }
        if self.deliveryCount >= Self.deliveriesMax, self.topics[name] == nil {
            // No more deliveries can be recorded, so the value is sent at once instead of waiting for a backlog. The
            // pointer does not leave the closure.
            let topic = Topic(winner: stamp, isRepaired: true)
            let isWill: Bool = name.withUnsafeBytes { self.send($0, topic, to: Set(clients)) }
            self.shard.flushes.flushOverdue()
            guard isWill else { return }
            clients = []
        }
        let unrecorded: [ClientID] =
            heldPayloadHash == nil ? [] : clients.filter { self.topics[name]?.subscribers[$0] == nil }
        self.update(name, winner: stamp) { topic in
            for client in unrecorded { topic.lastPayloads[client] = heldPayloadHash }
            guard topic.winner == stamp else { return }
            topic.isRepaired = true
            for client in clients where topic.subscribers[client] == nil { topic.subscribers[client] = .missedRepair }
        }
    }

    /// A message with a timestamp is about to reach a session.
    @inline(never)
    func onDelivery(_ message: MessageView, to session: Session, qos: QoS) {
        let watchedUntil: UInt64 = self.shard.shared.retainedConflicts.watchedUntil.load(ordering: .relaxed)
        if self.shard.nowMilliseconds >= watchedUntil, !message.isRedirected {
            guard !self.topics.isEmpty else { return }
            let name = [UInt8](message.topic)
            guard let winner: UInt64 = self.topics[name]?.winner else { return }
            // A new value ends the topic's conflict.
            guard message.stamp <= winner else { return self.forget(name) }
        }
        // A ledger may still remove the message as a duplicate. An arriving session gets its ledger later.
        let awaitsLedger: Bool = session.phase == .arriving && self.shard.reconciler.isEnabled
        let isCertain: Bool = !awaitsLedger && (!session.state.hasLedger || qos == .atMostOnce)
        self.record(message, for: session.clientID, isCertain: isCertain)
    }

    /// Records that a session is sending a queued message with a timestamp. If the session has no ledger, the message
    /// was already recorded when it was queued.
    func onSent(_ message: MessageView, to client: ClientID, hasLedger: Bool) {
        if !hasLedger {
            // A migrated session can bring a value that reaches this node's store only later.
            guard self.shard.shared.peerCount.load(ordering: .relaxed) > 0,
                message.stamp > self.shard.shared.retained.stamp(topic: message.topic)?.rawValue ?? 0,
                message.stamp > self.topics[[UInt8](message.topic)]?.winner ?? 0
            else { return }
        }
        self.record(message, for: client, isCertain: true)
    }

    /// Messages from another copy of the session are appended to its queue.
    func onMerged(_ messages: SessionQueue, into session: Session) {
        messages.forEachWaiting { entry, record in
            guard entry.share == 0, let message: MessageView = MessageRecord.read(record), message.stamp != 0 else {
                return
            }
            self.record(message, for: session.clientID, isCertain: !session.state.hasLedger)
        }
    }

    private func record(_ message: MessageView, for client: ClientID, isCertain: Bool) {
        let name = [UInt8](message.topic)
        let stored: UInt64 = self.shard.shared.retained.stamp(topic: message.topic)?.rawValue ?? 0
        let known: Progress? = self.topics[name]?.subscribers[client]
        // Two nodes can give different values the same timestamp. The winner is then the one that the store has kept.
        let isAheadOfStore: Bool = message.stamp > stored && message.stamp >= (self.topics[name]?.winner ?? 0)
        let isWinner: Bool = isAheadOfStore || self.shard.isRetained(payloadOf: message)
        guard isCertain || isWinner && known != .olderValue, known != nil || self.deliveryCount < Self.deliveriesMax
        else { return }
        self.update(name, winner: max(message.stamp, stored)) {
            $0.subscribers[client] = isWinner ? .winner : .olderValue
            if isCertain { $0.lastPayloads[client] = StableHash.hash(message.payload) }
            // The store may adopt the message only if it has an older entry for the topic. Otherwise the message may
            // precede a deletion that the cluster has forgotten. It never adopts a message from a bridge's queue, which
            // has its own timestamps and expiry.
            guard isAheadOfStore, stored != 0, !client.isBridge, $0.unstored.isEmpty else { return }
            $0.unstored = self.recordToAdopt(message)
        }
        if isWinner { self.removeOutdated(name, of: client) } else { self.outdated[client, default: []].insert(name) }
    }

    /// Returns the record that the store would keep for a delivered message, or an empty array if the store must not
    /// adopt the message.
    private func recordToAdopt(_ message: MessageView) -> [UInt8] {
        // Releases up to 0.5.0 also gave a timestamp to an ordinary message that was queued for a share group.
        guard message.retain else { return [] }
        // A queue does not keep the publisher, whose permission could then never be checked.
        guard message.payload.isEmpty || !self.shard.shared.access.configuration.checksRetainedSource,
            self.unstoredBytes + MessageRecord.size(of: message) <= Self.unstoredBytesMax
        else { return [] }
        var value: MessageView = message
        value.groups = UnsafeRawBufferPointer(start: nil, count: 0)
        // The identifiers of overlapping subscriptions precede the publisher's properties.
        while value.properties.first == Self.subscriptionIdentifierProperty,
            let last: Int = value.properties.dropFirst().firstIndex(where: { $0 < 0x80 })
        {
            value.properties = UnsafeRawBufferPointer(rebasing: value.properties[(last + 1)...])
        }
        // In the store, a publication time marks a will.
        if !value.id.isWill { value.origin = UnsafeRawBufferPointer(start: nil, count: 0) }
        var record = ByteBuffer()
        MessageRecord.append(value, qos: value.qos, to: &record)
        return [UInt8](record.readableBytesView)
    }

    private func removeOutdated(_ name: [UInt8], of client: ClientID) {
        guard self.outdated[client]?.remove(name) != nil, self.outdated[client]?.isEmpty == true else { return }
        self.outdated[client] = nil
    }

    private func forget(_ name: [UInt8]) {
        if let topic: Topic = self.topics.removeValue(forKey: name) { self.forgetSubscribers(of: topic, named: name) }
    }

    private func forgetSubscribers(of topic: Topic, named name: [UInt8]) {
        self.deliveryCount -= topic.subscribers.count
        self.unstoredBytes -= topic.unstored.count
        for (client, progress) in topic.subscribers where progress == .olderValue {
            self.removeOutdated(name, of: client)
        }
    }

    private static func isConnected(_ session: Session) -> Bool { session.connection != nil || session.feed != nil }

    private func forEachRoute(to topic: UnsafeRawBufferPointer, _ body: (Route) -> Void) {
        self.shard.enterTable()
        self.shard.reader.match(topic: topic, into: &self.matches)
        for index in 0..<self.matches.runCount {
            for route in self.matches[index] where route.subscriber.isSession { body(route) }
        }
    }

    private func forEachSubscriber(to topic: UnsafeRawBufferPointer, _ body: (Route, Session) -> Void) {
        self.forEachRoute(to: topic) { route in
            guard Int(route.subscriber.shard) == self.shard.index else { return }
            if let session: Session = self.shard.sessions[slot: route.subscriber.slot] { body(route, session) }
        }
    }

    private func update(_ name: [UInt8], winner: UInt64, _ body: (inout Topic) -> Void) {
        var topic: Topic = self.topics.removeValue(forKey: name) ?? Topic()
        if winner > topic.winner {
            let old: Topic = exchange(&topic, with: Topic(winner: winner))
            topic.lastPayloads = old.lastPayloads.filter { old.subscribers[$0.key] != nil }
            self.forgetSubscribers(of: old, named: name)
        }
        self.deliveryCount -= topic.subscribers.count
        let unstoredBefore: Int = topic.unstored.count
        body(&topic)
        self.deliveryCount += topic.subscribers.count
        self.unstoredBytes += topic.unstored.count - unstoredBefore
        topic.due = self.shard.now + Self.quietTime
        self.topics[name] = topic
        self.schedule(in: Self.quietTime)
    }

    // MARK: Sending

    /// Queues the winning values for a session that is about to leave this shard without its connection.
    func onDeparting(_ session: Session) {
        guard let names: Set<[UInt8]> = self.outdated.removeValue(forKey: session.clientID) else { return }
        for name in names.sorted(by: { $0.lexicographicallyPrecedes($1) }) {
            guard let topic: Topic = self.topics[name] else { continue }
            self.topics[name]?.subscribers[session.clientID] = .winner
            RecoveryBranch.retainedValueFollowsMigration.mark()
            // The pointer does not leave the closure.
            _ = name.withUnsafeBytes { self.send($0, topic, to: [session.clientID]) }
        }
    }

    private func schedule(in delay: TimeAmount) {
        guard !exchange(&self.isScheduled, with: true) else { return }
        self.shard.eventLoop.assumeIsolated().scheduleTask(in: delay) { [weak self] in self?.run() }
    }

    private func run() {
        self.isScheduled = false
        guard !self.shard.isStopping else { return }
        self.shard.beginTick()
        let now: NIODeadline = self.shard.now
        let isWaiting: Bool = self.shard.shared.retainedConflicts.expectsBacklog.load(ordering: .relaxed)
        if self.ready.isEmpty {
            let limit: NIODeadline = isWaiting ? now - Self.backlogTimeMax : now
            self.ready = Heap(self.topics.compactMap { $0.value.due <= limit ? BytesPlace($0.key) : nil })
        }
        var wills: [[UInt8]: UInt64] = [:]
        for _ in 0..<Self.topicsPerTurn {
            guard let name: [UInt8] = self.ready.popMin()?.bytes else { break }
            guard let topic: Topic = self.topics[name], topic.due <= now else { continue }
            guard !self.awaitsStore(for: topic, named: name), !self.awaitsRefutation(of: topic, named: name) else {
                continue
            }
            let owed: Set<ClientID> = self.owedClients(of: topic)
            // The pointer does not leave the closure.
            if topic.isRepaired || !owed.isEmpty, name.withUnsafeBytes({ self.send($0, topic, to: owed) }),
                topic.isRepaired
            {
                wills[name] = topic.winner
            }
            self.topics[name]?.isRepaired = false
            for client in owed {
                self.topics[name]?.subscribers[client] = .winner
                self.removeOutdated(name, of: client)
            }
            guard topic.due + Self.memoryTime <= now, let old: Topic = self.topics[name], old.due <= now,
                !old.subscribers.contains(where: { $1 != .winner && self.shard.sessions[$0]?.connection != nil })
            else { continue }
            self.forget(name)
        }
        self.shard.flushes.flushOverdue()
        if !wills.isEmpty { self.shard.wills.disconnectWillOwners(ofRetained: wills) }
        if !self.topics.isEmpty { self.schedule(in: self.ready.isEmpty ? .milliseconds(500) : .milliseconds(20)) }
    }

    /// Postpones a topic whose winner is ahead of the store, and stores the winner if no repair comes.
    ///
    /// A repair is preferred because a queue keeps neither the message's publisher nor its original QoS.
    ///
    /// - Returns: whether the topic must wait for a later turn.
    private func awaitsStore(for topic: Topic, named name: [UInt8]) -> Bool {
        let shared: BrokerShared = self.shard.shared
        // The pointers do not leave the closures.
        guard !topic.unstored.isEmpty,
            let stored: HybridTimestamp = name.withUnsafeBytes({ shared.retained.stamp(topic: $0) }),
            stored.rawValue < topic.winner
        else { return false }
        // An unreachable member or a peer's outbox may still have the value.
        if shared.reconciliation.hasUnreachableMembers.load(ordering: .relaxed)
            || shared.retainedConflicts.expectsBacklog.load(ordering: .relaxed)
        {
            self.topics[name]?.due = self.shard.now + Self.quietTime
        } else if topic.due + Self.storeTimeMax <= self.shard.now {
            self.update(name, winner: topic.winner) { $0.unstored = [] }
            RecoveryBranch.retainedValueRecoveredFromQueue.mark()
            _ = topic.unstored.withUnsafeBytes { self.shard.storeFromPeer($0) }
            shared.observer.withLock { $0 }?.retainedValueRecovered(topic.unstored)
        }
        return true
    }

    /// Whether the topic's value is a presumed will that its client's node may still prove false.
    private func awaitsRefutation(of topic: Topic, named name: [UInt8]) -> Bool {
        guard topic.isRepaired, self.shard.now < topic.due + Self.refutationTime else { return false }
        // The pointers do not leave the closures.
        guard let entry: RetainedEntry = name.withUnsafeBytes({ self.shard.shared.retained.entry(topic: $0) }),
            !entry.isTombstone
        else { return false }
        let id: MessageID = entry.withRecord { MessageRecord.identity(of: $0) }
        return id.isPresumed && !self.shard.shared.wills.isSuperseded(id, asOf: UInt64.max)
    }

    private func owedClients(of topic: Topic) -> Set<ClientID> {
        var owed: Set<ClientID> = []
        for (client, progress) in topic.subscribers where progress != .winner {
            guard let session: Session = self.shard.sessions[client], session.phase == .present else { continue }
            guard progress == .olderValue || Self.isConnected(session) else { continue }
            let hasOutlasted: Bool = session.connection != nil && topic.due + Self.queueTimeMax <= self.shard.now
            // Without a ledger, messages are recorded when they are queued, so the queue cannot change the outcome.
            if !session.state.hasLedger || !session.state.queue.hasUnsent || hasOutlasted { owed.insert(client) }
        }
        return owed
    }

    /// - Returns: whether the value is a will.
    private func send(_ name: UnsafeRawBufferPointer, _ topic: Topic, to clients: Set<ClientID>) -> Bool {
        let store: RetainedStore = self.shard.shared.retained
        // A later value is delivered or recorded separately.
        guard store.stamp(topic: name)?.rawValue == topic.winner else { return false }
        guard let entry: RetainedEntry = store.message(topic: name, nowMilliseconds: self.shard.nowMilliseconds) else {
            guard HybridTimestamp(rawValue: topic.winner).isDeletion else { return false }
            let empty = UnsafeRawBufferPointer(start: nil, count: 0)
            self.send(
                MessageView(topic: name, properties: empty, payload: empty, qos: .atLeastOnce, retain: true),
                topic,
                to: clients
            )
            return false
        }
        return entry.withMessage { (value: MessageView) -> Bool in
            guard self.shard.retainedPublishers.mayPublish(value) else { return false }
            var value: MessageView = value
            let isWill: Bool = PublicationTime.of(value) != nil
            if value.id.isWill, self.shard.shared.wills.isSuperseded(value.id, asOf: UInt64.max) { return isWill }
            value.id = .absent
            value.origin = UnsafeRawBufferPointer(start: nil, count: 0)
            self.send(value, topic, to: clients)
            return isWill
        }
    }

    private func send(_ value: MessageView, _ topic: Topic, to clients: Set<ClientID>) {
        var value: MessageView = value
        value.stamp = topic.winner
        let payload: UInt64 = StableHash.hash(value.payload)
        let clients: Set<ClientID> = clients.filter { topic.lastPayloads[$0] != payload }
        let delivery: Delivery = self.shard.delivery
        delivery.publishSerial &+= 1
        delivery.beginMessage()
        delivery.beginJoining()
        self.forEachSubscriber(to: value.topic) { route, session in
            // Unless the value comes from another node, the subscriber may have published it. [MQTT-3.8.3-3]
            guard clients.contains(session.clientID), !route.options.noLocal || topic.isRepaired else { return }
            if self.shard.reconciler.isEnabled {
                session.state.renewLedger { ledger in
                    guard ledger.unidentified.weight < Self.restatedMax else { return }
                    ledger.unidentified.insert(MessageID(restating: value))
                }
            }
            delivery.join(CrossShardBuffer.Receiver(route, message: value), session: session)
        }
        var context = PublishContext()
        delivery.deliverJoined(value, &context)
    }
}

@available(*, unavailable)
extension RetainedCatchUp: Sendable {}

extension Shard {
    /// Whether the topic's retained value has this message's payload. A missing value counts as empty.
    func isRetained(payloadOf message: MessageView) -> Bool {
        guard
            let entry: RetainedEntry = self.shared.retained.message(
                topic: message.topic,
                nowMilliseconds: self.nowMilliseconds
            )
        else { return message.payload.isEmpty }
        return entry.withRecord { MessageRecord.read($0)?.payload.elementsEqual(message.payload) == true }
    }
}

extension MessageID {
    /// Derives an identity for a retained value, which has none of its own. The payload is included because two nodes
    /// can assign the same timestamp.
    init(restating value: MessageView) {
        let content: UInt64 = StableHash.combine(StableHash.hash(value.topic), StableHash.hash(value.payload))
        self.init(stream: UInt64.max - 2, sequence: StableHash.combine(content, value.stamp))
    }
}

extension SessionState {
    /// Whether `RetainedCatchUp` has already given the session this message, ahead of the backlog or queue that
    /// contains it.
    func hasRestated(_ message: MessageView) -> Bool {
        message.stamp != 0 && self.ledger?.unidentified.contains(MessageID(restating: message)) == true
    }
}

extension OutboxRouter {
    /// Sets whether a peer is sending stored messages, and will soon have finished.
    package func setExpectsBacklog(_ expectsBacklog: Bool) {
        self.shard.shared.retainedConflicts.expectsBacklog.store(expectsBacklog, ordering: .relaxed)
    }
}
