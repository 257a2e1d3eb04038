import NIOCore
import Protocol
import Support

/// Delivers a client's QoS 1 message to connected subscribers although the disk is full. Confined to the shard's event
/// loop.
///
/// A message that its subscribers have acknowledged need not be stored. So it is routed as usual, and waits in the
/// `StorageBacklog` until their acknowledgements delete it there. The publisher is acknowledged then
/// (`SubscriberWaits`).
///
/// An offline session needs the disk, and so its messages wait for space. If that keeps a message from a connected
/// subscriber for longer than `refusalDelay`, the offline session loses the message instead, as if its queue
/// were full. Only subscribers at QoS 1 or 2 count, so that watching a topic cannot cost anybody a message.
///
/// A retained or QoS 2 message always needs the disk.
struct UnstoredDelivery {
    private let shard: Shard
    /// The routes that lead only to offline sessions, each with the session that would get the message.
    private var omitted: [SubscriberID: SubscriberID] = [:]
    private var hasConnectedSubscriber: Bool = false

    /// Returns nil if the message must wait for disk space.
    init?(_ message: MessageView, on shard: Shard) {
        guard message.qos == .atLeastOnce, !message.retain, shard.limits.memoryLevel == 0 else { return nil }
        self.shard = shard
        let delivery: Delivery = shard.delivery
        shard.enterTable()
        delivery.reader.match(topic: message.topic, into: &delivery.matches)
        for index in 0..<delivery.matches.runCount {
            for route in delivery.matches[index] {
                guard route.subscriber.isGroup ? self.add(group: route) : self.add(route) else { return nil }
            }
        }
        guard !self.omitted.isEmpty else { return }
        let delay: TimeAmount = shard.shared.configuration.refusalDelay.settingTime
        guard self.hasConnectedSubscriber, let since = shard.shared.storageFault.since, shard.now - since >= delay
        else { return nil }
    }

    /// - Returns: false if the route needs the disk.
    private mutating func add(_ route: Route) -> Bool {
        guard route.options.qos > 0 else { return true }
        if route.subscriber.isPeer, route.options.isPersistent {
            return !self.shard.shared.outboxPeers.contains(route.subscriber.slot)
        }
        let isStored: Bool = !route.subscriber.isPeer && route.options.isStored
        switch isStored ? self.shard.shared.connectedSubscribers.state(of: route.subscriber) : .ready {
        case .ready: self.hasConnectedSubscriber = true
        case .offline: self.omitted[route.subscriber] = route.subscriber
        case .busy: return false
        }
        return true
    }

    private mutating func add(group: Route) -> Bool {
        let members: ShareMembers = self.shard.delivery.reader.members(ofGroup: group.subscriber.slot)
        guard members.present.isEmpty else { return members.present.allSatisfy { self.add($0) } }
        if let member: Route = members.offline.first, members.peers.allSatisfy({ $0.online == 0 }) {
            self.omitted[group.subscriber] = member.subscriber
            return true
        }
        return members.peers.allSatisfy { self.add($0) }
    }

    /// Calls `route`, which must publish the message with the given context.
    func perform(bytes: Int, _ route: (PublishContext) -> Void) {
        self.shard.journal.awaitSubscribers()
        guard !self.omitted.isEmpty else { return route(PublishContext()) }
        self.shard.shared.abandoned.request(bytes: bytes, now: self.shard.nowMilliseconds)
        for (index, sessions) in Dictionary(grouping: self.omitted.values, by: \.shard) {
            self.shard.shared.mailboxes[Int(index)].post(
                .command { shard in
                    shard.beginTick()
                    for case let session? in sessions.map({ shard.sessions[slot: $0.slot] }) {
                        shard.queueLimits.noteDroppedFromQueue(of: session)
                    }
                }
            )
        }
        self.shard.delivery.omitted = Set(self.omitted.keys)
        route(PublishContext(hasOmissions: true))
    }
}

@available(*, unavailable)
extension UnstoredDelivery: Sendable {}
