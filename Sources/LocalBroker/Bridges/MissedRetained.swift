import Protocol

/// The retained changes that a bridge has dropped or may have lost. Used on the shard's event loop.
///
/// They are recorded as markers in the session, so they are stored and migrate with it:
///
/// | marker | meaning |
/// |---|---|
/// | `$bridge/missed/STAMP` | The remote may lack values with this timestamp or a later one. |
/// | `$bridge/missed/deleted/TOPIC` | The remote may lack this deletion, which the retained store eventually forgets. |
/// | `$bridge/missed/imported` | Imported values wait until the remote's values, which may be newer, have been read. |
/// | `$bridge/missed/will/TOPIC` | The remote got a possibly false will. The topic is resent after a merge or repair. |
struct MissedRetained {
    struct Change {
        let stamp: UInt64
        /// Nil unless the change is a deletion.
        let deletedTopic: [UInt8]?

        init(_ message: MessageView) {
            self.init(stamp: message.stamp, deletedTopic: message.payload.isEmpty ? Array(message.topic) : nil)
        }

        init(stamp: UInt64, deletedTopic: [UInt8]?) {
            (self.stamp, self.deletedTopic) = (stamp, deletedTopic)
        }
    }

    struct Summary {
        /// The timestamps of the missed values. Only the lower bound is stored.
        var stamps: ClosedRange<UInt64>?
        var deletions: Int = 0
    }

    static let prefix: [UInt8] = Array("$bridge/missed/".utf8)
    private static let deletionPrefix: [UInt8] = Self.prefix + "deleted/".utf8
    private static let importMarker: [UInt8] = Self.prefix + "imported".utf8
    private static let willPrefix: [UInt8] = Self.prefix + "will/".utf8
    private static let deletionsMax: Int = 10_000

    let queue: BridgeQueue

    var isPending: Bool {
        let summary: Summary = self.summary
        return summary.stamps != nil || summary.deletions > 0
    }

    /// Records a retained message as missed. Ignores a message that is not retained.
    func add(_ message: MessageView) {
        if message.retain { self.add(Change(message)) }
    }

    /// Records a missed change. It does not access the session's queue, which the caller may be modifying.
    func add(_ change: Change) {
        guard change.stamp != 0, !self.queue.bridge.holdsDeadLetters else { return }
        var summary: Summary = self.summary
        if let topic: [UInt8] = change.deletedTopic {
            guard summary.deletions < Self.deletionsMax, self.queue.setMarker(Self.deletionPrefix + topic) else {
                return
            }
            summary.deletions += 1
        } else {
            if change.stamp < summary.stamps?.lowerBound ?? .max {
                self.queue.setMarker(Self.prefix + String(change.stamp).utf8)
            }
            summary.stamps = (change.stamp...change.stamp).spanning(summary.stamps)
        }
        self.queue.bridge.missed = summary
        self.queue.session.mayBeReplaying = true
    }

    /// Updates the cached summary after another copy of the session has replaced this one or been merged into it. That
    /// copy may have brought its own markers.
    func onArrived(_ state: SessionState) {
        guard var summary: Summary = self.queue.bridge.missed else { return }
        summary.stamps = Self.summary(of: state).stamps?.spanning(summary.stamps) ?? summary.stamps
        summary.deletions = Self.summary(of: self.queue.session.state).deletions
        self.queue.bridge.missed = summary
    }

    /// Starts a replay of the missed values, and queues as many missed deletions as there is room for.
    func resend() {
        let (shard, session): (Shard, Session) = (self.queue.shard, self.queue.session)
        let rules: [HeldSubscriptions.Element] = self.queue.outgoingSubscriptions
        if let stamps: ClosedRange<UInt64> = self.summary.stamps {
            for (filter, _) in rules { self.queue.restartRetained(filter.bytes, stamps: stamps) }
        }
        let change: SubscriptionChange = shard.takeChange()
        var deletions: [[UInt8]] = []
        for marker in Self.markers(of: session.state) {
            if marker.starts(with: Self.deletionPrefix) {
                deletions.append(marker)
            } else {
                shard.unsubscribe(session, from: marker, change)
            }
        }
        self.queue.bridge.missed = Summary(deletions: deletions.count)
        for marker in deletions where self.queue.hasRoomForRetained {
            shard.unsubscribe(session, from: marker, change)
            self.queue.bridge.missed?.deletions -= 1
            self.sendDeletion(of: Array(marker.dropFirst(Self.deletionPrefix.count)), rules: rules)
        }
        shard.shared.routes.apply(change.operations)
    }

    /// Adds a marker for a retained will that is forwarded although its client may still be connected on the other side
    /// of a network partition.
    func addPresumedWill(_ will: MessageView) {
        guard will.retain, self.queue.session.state.subscriptions.count < Self.deletionsMax + SeenRetained.countMax
        else { return }
        self.queue.setMarker(Self.willPrefix + will.topic)
    }

    /// Resends the current values of all topics with a will marker after a merge. The session's copy on the other side
    /// of the network partition may have sent those values before this copy sent the wills.
    func correctPresumedWills() {
        let markers = self.queue.session.state.subscriptions.keys.map(\.bytes).filter {
            $0.starts(with: Self.willPrefix)
        }
        self.correctPresumedWills(on: markers.map { Array($0.dropFirst(Self.willPrefix.count)) })
    }

    /// Resends the current values of those topics that have a will marker. A marker stays while the store still has the
    /// will, because a repair may replace the will while the bridge is disconnected.
    func correctPresumedWills(on topics: [[UInt8]]) {
        let (shard, session) = (self.queue.shard, self.queue.session)
        let marked = topics.filter { session.state.subscriptions[FilterKey(Self.willPrefix + $0)] != nil }
        guard !marked.isEmpty else { return }
        let change = shard.takeChange()
        for topic in marked {
            // The pointer does not leave the closure.
            let entry = topic.withUnsafeBytes { shard.shared.retained.entry(topic: $0) }
            guard entry?.isWill != true else { continue }
            shard.unsubscribe(session, from: Self.willPrefix + topic, change)
            if let entry {
                self.add(Change(stamp: entry.stamp.rawValue, deletedTopic: entry.isTombstone ? topic : nil))
            }
        }
        shard.shared.routes.apply(change.operations)
    }

    func withholdImported() { self.queue.setMarker(Self.importMarker) }

    /// Sends the imported values that the remote broker has not replaced.
    func resendImported() {
        let (shard, session): (Shard, Session) = (self.queue.shard, self.queue.session)
        guard session.state.subscriptions[FilterKey(Self.importMarker)] != nil else { return }
        for (filter, _) in self.queue.outgoingSubscriptions {
            self.queue.restartRetained(filter.bytes, onlyImported: true)
        }
        let change: SubscriptionChange = shard.takeChange()
        shard.unsubscribe(session, from: Self.importMarker, change)
        shard.shared.routes.apply(change.operations)
    }

    private static func markers(of state: SessionState) -> [[UInt8]] {
        state.subscriptions.keys.map(\.bytes).filter {
            $0.starts(with: Self.prefix) && $0 != Self.importMarker && !$0.starts(with: Self.willPrefix)
        }
    }

    private var summary: Summary {
        if let summary: Summary = self.queue.bridge.missed { return summary }
        let summary = Self.summary(of: self.queue.session.state)
        self.queue.bridge.missed = summary
        return summary
    }

    private static func summary(of state: SessionState) -> Summary {
        var summary: Summary = Summary()
        for marker in Self.markers(of: state) {
            if let stamp = UInt64(String(decoding: marker.dropFirst(Self.prefix.count), as: UTF8.self)) {
                summary.stamps = (stamp...UInt64.max).spanning(summary.stamps)
            } else {
                summary.deletions += 1
            }
        }
        return summary
    }

    private func sendDeletion(of topic: [UInt8], rules: [HeldSubscriptions.Element]) {
        let shard: Shard = self.queue.shard
        // The queue copies the message before the closure returns.
        topic.withUnsafeBytes { (topic: UnsafeRawBufferPointer) -> Void in
            let empty: UnsafeRawBufferPointer = UnsafeRawBufferPointer(start: nil, count: 0)
            var deletion = MessageView(topic: topic, properties: empty, payload: empty, qos: .atLeastOnce, retain: true)
            deletion.stamp = shard.shared.makeStamp().next(isDeletion: true).rawValue
            guard shard.shared.retained.message(topic: topic, nowMilliseconds: shard.nowMilliseconds) == nil,
                let level: UInt8 = rules.filter({ deletion.matches($0.key.bytes) }).map(\.value.options.qos).max()
            else { return }
            shard.delivery.beginMessage()
            var context = PublishContext()
            self.queue.deliver(
                deletion,
                subscribed: QoS(rawValue: level) ?? .atMostOnce,
                retain: true,
                isReplayed: true,
                &context
            )
            shard.delivery.beginMessage()
        }
    }
}

extension BridgeQueue {
    var missedRetained: MissedRetained { MissedRetained(queue: self) }

    /// Adds or changes a marker, and returns whether it is new. A marker matches no topic, and so needs no route.
    @discardableResult
    func setMarker(_ filter: [UInt8], value: UInt32 = 0) -> Bool {
        guard filter.count <= UInt16.max else { return false }
        let held = HeldSubscription(options: Shard.options(ofEachRouteOf: self.session), identifier: value)
        let old: HeldSubscription? = self.session.state.subscriptions.updateValue(held, forKey: FilterKey(filter))
        if old == nil { self.session.state.filterBytes += filter.count }
        if old?.identifier != value { self.shard.storeSubscription(filter, held, of: self.session, retainedFrom: nil) }
        return old == nil
    }

    /// The subscriptions that are not markers.
    var outgoingSubscriptions: [HeldSubscriptions.Element] {
        self.session.state.subscriptions.filter { !$0.key.bytes.starts(with: BridgeSession.prefix.utf8) }
    }
}

extension ClosedRange<UInt64> {
    /// The smallest range that contains both this range and `other`.
    func spanning(_ other: Self?) -> Self {
        guard let other else { return self }
        return Swift.min(self.lowerBound, other.lowerBound)...Swift.max(self.upperBound, other.upperBound)
    }
}
