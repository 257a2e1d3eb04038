import NIOCore
import Protocol

/// Records what clients published, subscribed to and received, so that the checks can compare deliveries with the
/// guarantees. Times are virtual nanoseconds, and a process is identified by its boot epoch.
struct ClusterLedger {
    struct Message {
        var publisher: Int
        /// The publisher's connection, and the node and process at its other end.
        var connection: Int
        var node: Int
        var epoch: UInt64
        /// The index of the publisher's connection in its `visits`.
        var visit: Int
        var topic: String
        var payload: String
        var qos: QoS
        var sentAt: UInt64
        /// The last time at which all links had been up for a while; 0 if that has not happened since the node started.
        var fullyLinkedAt: UInt64
        var acknowledgedAt: UInt64?
        /// How many times the publisher has sent the message.
        var transmissions: Int = 1
        /// When the publisher first retransmitted the message to another process.
        var resentElsewhereAt: UInt64?
        var isWill = false
        var isRetained = false

        var isResent: Bool { self.transmissions > 1 }
    }

    struct Subscription {
        var client: Int
        var filter: String
        var group: String?
        var qos: QoS
        var generation: Int
        var requestedAt: UInt64 = 0
        /// Whether the session is not persistent and its SUBACK came so late that the node may have stopped waiting for
        /// its peers.
        var mayBeUnconfirmed = false
        var acknowledgedAt: UInt64?
        /// The boot epochs of the nodes that were linked to the client's node when SUBACK arrived.
        var linked: Set<UInt64> = []
        /// The indexes of the nodes in `linked`; empty unless the session is persistent and all nodes have disks. Such
        /// a subscription stays in force when those nodes restart, even if its client gets a new session meanwhile.
        var informedNodes: Set<Int> = []
        var isUnsubscribed = false

        /// Compares level by level without allocating, as this is called for each message and subscription.
        func matches(_ topic: String) -> Bool {
            var filter = self.filter.utf8[...]
            var topic = topic.utf8[...]
            while let next = filter.first {
                if next == UInt8(ascii: "#") { return true }
                if next == UInt8(ascii: "+") {
                    filter = filter.dropFirst()
                    topic = topic.drop { $0 != UInt8(ascii: "/") }
                } else {
                    guard topic.first == next else { return false }
                    filter = filter.dropFirst()
                    topic = topic.dropFirst()
                }
            }
            return topic.isEmpty
        }
    }

    struct Client {
        /// The number of sessions that the client has had.
        var generation = 0
        /// When the client's latest session began.
        var generationAt: UInt64 = 0
        /// When the client last had two sessions, or got a new one while the old one may still have existed.
        var splitAt: UInt64 = 0
        /// Whether the client has ever waited for CONNACK for as long as a node waits for an unresponsive peer.
        var hasWaited = false
        /// The client's connection attempts, in order.
        var visits: [Visit] = []
        var disconnectTimes: [UInt64] = []
        var received: [Receipt] = []
        /// When the client received deletions of retained messages, by topic. Deletions have no payload to identify
        /// them.
        var deletions: [String: [UInt64]] = [:]
    }

    struct Visit {
        var node: Int
        var epoch: UInt64
        var time: UInt64
        /// When CONNACK arrived.
        var connectedAt: UInt64?
        /// The boot epochs of the node and of the peers that it could hear from when CONNACK arrived.
        var reachable: [UInt64] = []

        var isConnected: Bool { self.connectedAt != nil }
    }

    /// How a connection with a will ended.
    enum WillEnd {
        /// The client connected again, or the node closed the connection.
        case replaced
        case dropped
        /// The client has sent DISCONNECT. It may reconnect before its node has read that.
        case leaving
        case left
    }

    /// The will of one connection.
    struct Will {
        var message: Int
        var client: Int
        var delay: UInt64
        /// When CONNACK arrived, and when the connection ended.
        var onlineAt: UInt64?
        var endedAt: UInt64?
        var end = WillEnd.replaced
        /// When the connection closed after DISCONNECT.
        var closedAt: UInt64?
        /// When the client began its next connection, and when that was accepted.
        var nextAt: UInt64?
        var backAt: UInt64?
    }

    struct Receipt {
        var isRetained: Bool
        var message: Int
        var generation: Int
        var qos: QoS
        var time: UInt64
        /// The index of the connection in the client's visits.
        var visit: Int
        var packetID: UInt16
        /// When PUBREL arrived.
        var releasedAt: UInt64?
        /// When the client sent PUBACK.
        var acknowledgedAt: UInt64?
    }

    var messages: [Message] = []
    /// How many messages an earlier round of checks has covered.
    var checkedCount = 0
    var unchecked: Range<Int> { self.checkedCount..<self.messages.count }
    var subscriptions: [Subscription] = []
    var clients: [Client] = []
    var wills: [Will] = []
    /// Messages for share groups that a node had queued for a member, and lost when it died.
    var lostShares: Set<Int> = []
    /// When processes ended, by their boot epochs.
    var deaths: [UInt64: UInt64] = [:]
    /// The boot epochs of nodes that have a data directory.
    var storing: Set<UInt64> = []
    /// The boot epochs of processes whose replicas were promoted. Other failed nodes returned with their disks first.
    var opened: Set<UInt64> = []
    /// Whether sessions are replicated.
    var hasReplicas = false
    var windows = FaultWindows()
    /// False if a running node may be declared dead, and its replica promoted while it still serves clients.
    var areDeathsCertain = true
    /// The first of two replica nodes died during a failover. Messages may be duplicated, but none may be lost.
    var hasSecondDeath = false
    /// The faults are those of a script, after which no message may be missing.
    var isScripted = false
    /// No node is declared dead in this run.
    var areAllNodesAlive = true
    /// If true, no fault excuses reordering. In a scripted run, findings of all other kinds are not excused either.
    var reportsAllAnomalies = false
    /// Exempts the order of messages from `reportsAllAnomalies`.
    var allowsReordering = false
    /// The messages that a full queue was allowed to drop.
    var droppable: Set<Int> = []
    /// The messages in `droppable` that have not arrived.
    var dropped: Set<Int> = []
    /// Clients that are owed messages from every node, even one that was never linked with their own.
    var owedByAllNodes: Set<Int> = []

    // MARK: During the run

    /// Records that a client has received a message.
    ///
    /// - Returns: why the client should not have received the message at all; nil if it was recorded.
    mutating func onReceived(_ client: Int, _ publish: Publish, at time: UInt64) -> String? {
        let payload = String(buffer: publish.payload)
        guard let number = Int(payload), self.messages.indices.contains(number),
            self.messages[number].topic == publish.topic
        else { return "is given what nobody has published: \(publish.topic) \(payload)" }
        guard self.subscriptions.contains(where: { $0.client == client && $0.matches(publish.topic) }) else {
            return "is given \(publish.topic) and has not subscribed to it"
        }
        if publish.retain, !self.messages[number].isRetained {
            return "is given \(self.description(number)) as retained"
        }
        let receipt = Receipt(
            isRetained: publish.retain,
            message: number,
            generation: self.clients[client].generation,
            qos: publish.qos,
            time: time,
            visit: self.clients[client].visits.count - 1,
            packetID: publish.packetID
        )
        self.clients[client].received.append(receipt)
        return nil
    }

    mutating func onResent(_ number: Int, at time: UInt64) {
        let message = self.messages[number]
        self.messages[number].transmissions += 1
        guard self.clients[message.publisher].visits.last?.epoch != message.epoch else { return }
        self.messages[number].resentElsewhereAt = message.resentElsewhereAt ?? time
    }

    mutating func onReleased(_ client: Int, packetID: UInt16, at time: UInt64) {
        guard let index = self.clients[client].received.lastIndex(where: { $0.packetID == packetID }) else { return }
        self.clients[client].received[index].releasedAt = time
    }

    mutating func onPubAck(from client: Int, packetID: UInt16, at time: UInt64) {
        // The deletion of a retained message has no receipt.
        guard let index = self.clients[client].received.lastIndex(where: { $0.packetID == packetID }),
            self.clients[client].received[index].visit == self.clients[client].visits.count - 1
        else { return }
        self.clients[client].received[index].acknowledgedAt = time
    }

    /// The last live delivery of a message before the client's latest receipt.
    func previousReceipt(of number: Int, by client: Int) -> Receipt? {
        self.clients[client].received.dropLast().last { $0.message == number && !$0.isRetained }
    }

    /// The connection on which a message was first sent, or to which a will belongs.
    func origin(of number: Int) -> Visit {
        let message = self.messages[number]
        return self.clients[message.publisher].visits[message.visit]
    }

    /// The time at which the client left its last accepted connection before the current one.
    func lastLeft(_ client: Int) -> UInt64 {
        let record = self.clients[client]
        guard let last = record.visits.dropLast().lastIndex(where: \.isConnected) else { return record.visits[0].time }
        return min(record.visits[last + 1].time, record.disconnectTimes.first { $0 > record.visits[last].time } ?? .max)
    }

    /// When the client last received a message with this packet identifier.
    func lastUse(of packetID: UInt16, by client: Int) -> UInt64 {
        self.clients[client].received.last { $0.packetID == packetID }?.time ?? 0
    }

    func isShared(_ topic: String, by client: Int) -> Bool {
        self.subscriptions.contains { $0.client == client && $0.group != nil && $0.matches(topic) }
    }

    func hasStayedConnected(_ client: Int) -> Bool {
        self.clients[client].visits.count == 1 && self.clients[client].disconnectTimes.isEmpty
    }

    func description(_ number: Int) -> String {
        let message = self.messages[number]
        let kind: String = message.isWill ? "will" : message.isResent ? "resent message" : "message"
        return "\(kind) \(number) (\(message.topic) by c\(message.publisher) at n\(message.node), "
            + "process \(message.epoch), connection \(message.visit), \(message.qos), sent at \(message.sentAt / 1_000_000))"
    }

    // MARK: Wills

    /// Records how the client's connection has ended.
    mutating func endWill(of client: Int, at time: UInt64, _ end: WillEnd) {
        for index in self.wills.indices where self.wills[index].client == client && self.wills[index].endedAt == nil {
            self.wills[index].endedAt = time
            self.wills[index].end = end
        }
    }

    /// The node has read the client's DISCONNECT.
    mutating func onDisconnectReceived(_ client: Int, at time: UInt64) {
        guard let last = self.wills.lastIndex(where: { $0.client == client }) else { return }
        guard self.wills[last].end == .leaving else { return }
        self.wills[last].end = .left
        self.wills[last].closedAt = time
    }

    mutating func onConnecting(_ client: Int, at time: UInt64) {
        self.endWill(of: client, at: time, .replaced)
        for index in self.wills.indices where self.wills[index].client == client && self.wills[index].nextAt == nil {
            self.wills[index].nextAt = time
        }
    }

    /// A client's latest connection was accepted.
    mutating func onConnected(_ client: Int, at time: UInt64) {
        let own = self.wills.indices.filter { self.wills[$0].client == client }
        if let last = own.last { self.wills[last].onlineAt = time }
        for index in own.dropLast() where self.wills[index].backAt == nil { self.wills[index].backAt = time }
    }

    // MARK: At the end

    /// The visits that ended with the death of a node that had the client's session, or that may still have had it
    /// because a migration was in progress.
    private func ends(of client: Int, since: UInt64) -> [Int] {
        let visits = self.clients[client].visits
        return visits.indices.filter { index in
            guard let death = self.deaths[visits[index].epoch], death > since else { return false }
            let next = visits[index...].first { $0.isConnected && $0.epoch != visits[index].epoch }
            return next.map { death < $0.time + 3_000_000_000 } ?? true
        }
    }

    /// Whether the client's session may have been lost with a node after `since`. A stored session is not lost if its
    /// client waits for the node to come back.
    func mayHaveEnded(_ client: Int, isPersistent: Bool, since: UInt64) -> Bool {
        if isPersistent, self.isReplicated(since: since) { return false }
        return self.ends(of: client, since: since).contains {
            !isPersistent || !self.isStored(client, $0) || self.wasLeft(client, $0)
        }
    }

    /// Whether a dead node still has the client's session in storage while the client has gone elsewhere.
    func hasLeftSession(_ client: Int) -> Bool {
        self.ends(of: client, since: 0).contains { self.isStored(client, $0) && self.wasLeft(client, $0) }
    }

    private func isStored(_ client: Int, _ visit: Int) -> Bool {
        self.storing.contains(self.clients[client].visits[visit].epoch)
    }

    private func wasLeft(_ client: Int, _ visit: Int) -> Bool {
        let visits = self.clients[client].visits
        let home = visits[visit]
        return visits[visit...].prefix { !$0.isConnected || $0.epoch == home.epoch || $0.node != home.node }
            .contains { $0.node != home.node }
    }

    /// Whether a subscription of the client's current session was acknowledged, which proves that the session is
    /// stored.
    private func isStored(_ client: Int) -> Bool {
        let generation = self.clients[client].generation
        return self.subscriptions.contains {
            $0.client == client && $0.generation == generation && $0.acknowledgedAt != nil
        }
    }

    /// Whether the client must find its session at any node, because every node that died had a replica.
    func isReplicated(_ client: Int, since: UInt64) -> Bool {
        self.isReplicated(since: since) && self.isStored(client)
    }

    /// Whether the client must find its session again. That is so if it has returned to the node of its last
    /// connection, has used no other node in between, and that node has stored the session. A session is certain to be
    /// stored once one of its subscriptions has been acknowledged, unless it has just migrated.
    func hasResumed(_ client: Int) -> Bool {
        guard self.isStored(client) else { return false }
        let visits = self.clients[client].visits
        guard let now = visits.last, let last = visits.dropLast().lastIndex(where: \.isConnected) else { return false }
        // While the node was down, its sessions may have been adopted by a node that it cannot reach now.
        if self.hasReplicas, !self.areDeathsCertain, visits[last].epoch != now.epoch { return false }
        let wasStored = self.deaths[visits[last].epoch].map { $0 > visits[last].time + 1_000_000_000 } ?? true
        return wasStored && visits[last...].allSatisfy { $0.node == now.node }
            && (visits[last].epoch == now.epoch || self.storing.contains(now.epoch))
    }

    /// The nodes that have had the client's session after `since`, or may still have had it because a migration was in
    /// progress.
    func holders(of client: Int, since: UInt64) -> Set<Int> {
        let visits = self.clients[client].visits
        let persistent = visits.indices.filter { index in
            let next = visits[index...].first { $0.isConnected && $0.epoch != visits[index].epoch }
            return next.map { since < $0.time + 3_000_000_000 } ?? true
        }
        return Set(persistent.map { visits[$0].node })
    }

    /// Whether a subscriber must get a message: the subscription was acknowledged before it was sent, and the
    /// publisher's node knew of it.
    func isOwed(_ number: Int, to subscription: Subscription) -> Bool {
        let message = self.messages[number]
        guard message.acknowledgedAt != nil, message.qos != .atMostOnce, subscription.qos != .atMostOnce,
            let since = subscription.acknowledgedAt, since < message.sentAt, subscription.matches(message.topic),
            subscription.generation == self.clients[subscription.client].generation
                || !subscription.informedNodes.isEmpty, !subscription.isUnsubscribed
        else { return false }
        if self.owedByAllNodes.contains(subscription.client) || subscription.informedNodes.contains(message.node) {
            return true
        }
        // A link that has not delivered the subscription by `knownAt` has timed out.
        let knownAt =
            since + (subscription.mayBeUnconfirmed ? ClusterSimulation.discoveryTime + FaultHistory.second : 0)
        return subscription.linked.contains(message.epoch) || message.fullyLinkedAt > knownAt
    }

    /// All messages that a client has received, in any of its sessions.
    func received(by client: Int) -> Set<Int> { Set(self.clients[client].received.map(\.message)) }
}
