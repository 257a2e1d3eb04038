import NIOCore
import Protocol

/// Records what clients were promised and what they got, and says where the two disagree.
struct ClusterLedger {
    struct Message {
        var publisher: Int
        /// The publisher's connection, and the node and the process that it led to.
        var connection: Int
        var node: Int
        var epoch: UInt64
        var topic: String
        var payload: String
        var qos: QoS
        var sentAt: UInt64
        /// When all links had last been up for a while since the node started; 0 if never.
        var wholeAt: UInt64
        var acknowledgedAt: UInt64?
        /// Its publisher has sent it again.
        var isResent = false
    }

    struct Subscription {
        var client: Int
        var filter: String
        var group: String?
        var qos: QoS
        var generation: Int
        var acknowledgedAt: UInt64?
        /// The boot epochs of nodes that were linked to the client's node when it was told that it is subscribed.
        var linked: Set<UInt64> = []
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
        /// Counts the sessions it has had.
        var generation = 0
        /// When the last one began.
        var generationAt: UInt64 = 0
        /// Two nodes have, or may have, a session of it: it was given a new one while the old one still existed.
        var isSplit = false
        /// One of its nodes took as long to accept it as it waits for a silent node.
        var hasWaited = false
        /// Where it has connected to, and when.
        var visits: [Visit] = []
        /// When it was disconnected.
        var departures: [UInt64] = []
        var received: [Receipt] = []
    }

    struct Visit {
        var node: Int
        var epoch: UInt64
        var time: UInt64
        /// The node has answered.
        var isConnected = false
    }

    /// How a connection with a will ended.
    enum WillEnd {
        /// There was another one, or the node ended it.
        case replaced
        case dropped
        /// The client has said goodbye. It may come back before its node has read that.
        case leaving
        case left
    }

    /// The will of one connection.
    struct Will {
        var message: Int
        var client: Int
        var delay: UInt64
        /// When the client was told that it is connected, and when the connection ended.
        var onlineAt: UInt64?
        var endedAt: UInt64?
        var end = WillEnd.replaced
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
    }

    /// Something wrong with a delivery.
    struct Finding {
        enum Kind: String {
            case invalid
            case duplicate
            /// A QoS 2 message, sent once, arrived twice on a non-shared subscription of a client that never disconnected.
            case duplicateWhileConnected = "duplicate while connected"
            case reordering
        }

        var kind: Kind
        var text: String
    }

    var messages: [Message] = []
    var subscriptions: [Subscription] = []
    var clients: [Client] = []
    var wills: [Will] = []
    /// Messages for share groups that a node had taken in for a member, and lost when it died.
    var lostShares: Set<Int> = []
    /// When processes ended, by their boot epochs.
    var deaths: [UInt64: UInt64] = [:]
    /// The boot epochs of nodes that have a data directory.
    var storing: Set<UInt64> = []
    /// The boot epochs of nodes whose copies were opened. Others were back with their disks before that.
    var opened: Set<UInt64> = []
    /// Other nodes have copies of sessions.
    var hasCopies = false
    /// A node died while it may have been the only one with some session.
    var wasShortOfCopies = false
    /// Nodes only seem to be dead at times, so their copies may be opened while their clients go on there.
    var areDeathsCertain = true
    /// A backup died while it took over sessions, and there was another one. Messages may come twice, and none may be lost.
    var hasSecondDeath = false
    /// The faults are those of a script, after which no message may be missing.
    var isScripted = false
    /// No node is declared dead in this run.
    var areNodesSound = true
    /// No fault excuses a duplicate or reordering.
    var reportsAllAnomalies = false
    /// Clients that are owed messages from every node, even one that was never linked with their own.
    var owedByAllNodes: Set<Int> = []

    /// Sessions may have been lost with nodes that their clients were never connected to: those that took them over.
    var isUnsure: Bool { self.hasCopies && self.wasShortOfCopies }

    /// Whether less is promised to a client as it has had two sessions. Not where every node had a copy when it died.
    func isExcusedBySplit(_ client: Int) -> Bool {
        self.clients[client].isSplit && !(self.hasCopies && self.areDeathsCertain && !self.wasShortOfCopies)
    }

    /// Whether all sessions that a client may come to have its packet identifiers from one origin, themselves or by a copy.
    func hasOneSeriesOfIdentifiers(_ client: Int) -> Bool {
        !self.isUnsure && (!self.clients[client].isSplit || self.hasCopies && self.clients[client].generation == 1)
    }

    // MARK: While it runs

    /// - Returns: what is wrong.
    mutating func onReceived(_ client: Int, _ publish: Publish, at time: UInt64) -> Finding? {
        let payload = String(buffer: publish.payload)
        // An empty payload deletes a retained message, and has no number to check.
        guard !payload.isEmpty else { return nil }
        guard let number = Int(payload), self.messages.indices.contains(number),
            self.messages[number].topic == publish.topic
        else { return Finding(kind: .invalid, text: "is given what nobody has published: \(publish.topic) \(payload)") }
        guard self.subscriptions.contains(where: { $0.client == client && $0.matches(publish.topic) }) else {
            return Finding(kind: .invalid, text: "is given \(publish.topic) and has not subscribed to it")
        }
        let generation = self.clients[client].generation
        let earlier = self.clients[client].received.last {
            $0.message == number && $0.generation == generation && !$0.isRetained
        }
        self.clients[client].received.append(
            Receipt(
                isRetained: publish.retain,
                message: number,
                generation: generation,
                qos: publish.qos,
                time: time
            )
        )
        // Retained messages come again with each subscription. If a node dies before it has acknowledged a message, the
        // publisher sends it again.
        let hasLost =
            self.messages[number].isResent && self.deaths[self.messages[number].epoch] != nil
            && !self.isKnownAgain(number, by: client)
        let isUnclear =
            hasLost || self.isUnsure || self.hasSecondDeath || self.isExcusedBySplit(client)
            || self.clients[self.messages[number].publisher].isSplit || self.mayHaveTwoSessions(client)
            || self.isOfTwoSessions(number)
        guard !publish.retain, !isUnclear || self.reportsAllAnomalies else { return nil }
        if earlier != nil, publish.qos == .exactlyOnce || self.messages[number].qos == .atMostOnce {
            return self.duplicate(client, number, qos: publish.qos)
        }
        guard earlier == nil else { return nil }
        return self.disorder(client, number).map { Finding(kind: .reordering, text: $0) }
    }

    func hasStayedConnected(_ client: Int) -> Bool {
        self.clients[client].visits.count == 1 && self.clients[client].departures.isEmpty
    }

    private func duplicate(_ client: Int, _ number: Int, qos: QoS) -> Finding {
        let message = self.messages[number]
        let isShared = self.subscriptions.contains {
            $0.client == client && $0.group != nil && $0.matches(message.topic)
        }
        let isGuaranteed = qos == .exactlyOnce && !message.isResent && !isShared && self.hasStayedConnected(client)
        let isWill = self.wills.contains { $0.message == number }
        let note = isWill ? " (a will)" : message.isResent ? " (resent by its publisher)" : ""
        return Finding(
            kind: isGuaranteed ? .duplicateWhileConnected : .duplicate,
            text: "is given \(self.words(number)) twice, at \(qos)\(note)"
        )
    }

    /// Whether the nodes notice that a message was sent again, as its publisher's node has died and there is a copy of what that
    /// had stored. A share group's message may go to another member each time.
    private func isKnownAgain(_ number: Int, by client: Int) -> Bool {
        let message = self.messages[number]
        return message.qos == .exactlyOnce && self.hasCopies && self.areDeathsCertain && !self.wasShortOfCopies
            && !self.subscriptions.contains { $0.client == client && $0.group != nil && $0.matches(message.topic) }
            && self.opened.contains(message.epoch) && !self.hasMoved(client, since: message)
            && self.isSentAgainOnce(message)
    }

    /// Whether the publisher has had the same session since, and has been to one other node only.
    private func isSentAgainOnce(_ message: Message) -> Bool {
        let publisher = self.clients[message.publisher]
        let later = publisher.visits.lazy.filter { $0.time > message.sentAt }.map(\.epoch)
        // The session of a publisher that stays away moves too, when the node that has taken it over dies.
        let deaths = self.deaths.values.count { $0 >= message.sentAt }
        return publisher.generationAt <= message.sentAt && Set(later).count <= 1 && deaths <= 1
    }

    /// Whether a client has changed nodes since a message was sent, except once because its own node died with that of the
    /// message's publisher. What a session had is known at its node only.
    private func hasMoved(_ client: Int, since message: Message) -> Bool {
        let visits = self.clients[client].visits
        let home = visits.last { $0.time <= message.sentAt && $0.isConnected }?.epoch
        let later = Set(visits.lazy.filter { $0.time > message.sentAt }.map(\.epoch))
        return home == message.epoch ? later.count > 1 : !later.isSubset(of: home.map { [$0] } ?? [])
    }

    /// A node that lives seemed dead, so a copy of the client's session may have been open besides the session itself. Who has
    /// changed nodes by then may get messages of both.
    func mayHaveTwoSessions(_ client: Int) -> Bool {
        self.hasCopies && !self.areDeathsCertain && Set(self.clients[client].visits.map(\.node)).count > 1
    }

    /// The same of the message's publisher: each of its sessions may take a message that it sends again, or publish its will.
    private func isOfTwoSessions(_ number: Int) -> Bool {
        let message = self.messages[number]
        return (message.isResent || self.wills.contains { $0.message == number })
            && self.mayHaveTwoSessions(message.publisher)
    }

    /// Checks the order of messages from one publisher's connection on one topic. Repeated messages do not count.
    private func disorder(_ client: Int, _ number: Int) -> String? {
        let message = self.messages[number]
        let generation = self.clients[client].generation
        // A subscriber that came later may get only the repetition.
        let wasThere = self.subscriptions.contains {
            $0.client == client && $0.generation == generation && $0.matches(message.topic)
                && $0.acknowledgedAt.map { $0 < message.sentAt } == true
        }
        // At QoS 0 the first copy may have been lost. If nodes may be declared dead, it may have been lost at any QoS.
        let isSure = self.areNodesSound && self.clients[client].received.last?.qos != .atMostOnce
        let isFirst = isSure || !message.isResent
        // A message that a member has not acknowledged goes to another member later.
        let members = self.subscriptions.filter { $0.group != nil && $0.matches(message.topic) }.map(\.client)
        let isShared = members.contains(client)
        let hasLeft = members.contains { !self.clients[$0].departures.isEmpty || self.clients[$0].visits.count > 1 }
        guard wasThere, isFirst, !isShared || (!hasLeft && self.areNodesSound) else { return nil }
        let later = self.clients[client].received.first { receipt in
            let other = self.messages[receipt.message]
            return !receipt.isRetained && receipt.message > number && receipt.generation == generation
                && other.topic == message.topic
                && other.publisher == message.publisher && other.connection == message.connection
                && other.qos == message.qos
        }
        return later.map { "is given \(self.words(number)) after \(self.words($0.message))" }
    }

    func words(_ number: Int) -> String {
        let message = self.messages[number]
        return "message \(number) (\(message.topic) by c\(message.publisher) at n\(message.node), \(message.qos), "
            + "sent at \(message.sentAt / 1_000_000))"
    }

    // MARK: Wills

    /// A client's connection is over.
    mutating func endWill(of client: Int, at time: UInt64, _ end: WillEnd) {
        for index in self.wills.indices where self.wills[index].client == client && self.wills[index].endedAt == nil {
            self.wills[index].endedAt = time
            self.wills[index].end = end
        }
    }

    /// The node has heard a client's goodbye.
    mutating func onGoodbyeHeard(_ client: Int) {
        guard let last = self.wills.lastIndex(where: { $0.client == client }) else { return }
        if self.wills[last].end == .leaving { self.wills[last].end = .left }
    }

    /// A client begins to connect.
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

    /// The visits at whose end the node died while it had the client's session, or may have had it: a session may just
    /// have been moving away.
    private func ends(of client: Int, since: UInt64) -> [Int] {
        let visits = self.clients[client].visits
        return visits.indices.filter { index in
            guard let death = self.deaths[visits[index].epoch], death > since else { return false }
            let next = visits[index...].first { $0.isConnected && $0.epoch != visits[index].epoch }
            return next.map { death < $0.time + 3_000_000_000 } ?? true
        }
    }

    /// Whether the client's session may have been lost with a node since then. A stored session is not lost if its
    /// client waits for the node to come back.
    func mayHaveEnded(_ client: Int, isKept: Bool, since: UInt64) -> Bool {
        if self.hasCopies, isKept, self.areDeathsCertain, !self.wasShortOfCopies { return false }
        return self.ends(of: client, since: since).contains {
            !isKept || !self.isStored(client, $0) || self.isLeft(client, $0)
        }
    }

    /// Whether a dead node still has the client's session in storage while the client has gone elsewhere.
    func hasLeftSession(_ client: Int) -> Bool {
        self.ends(of: client, since: 0).contains { self.isStored(client, $0) && self.isLeft(client, $0) }
    }

    private func isStored(_ client: Int, _ visit: Int) -> Bool {
        self.storing.contains(self.clients[client].visits[visit].epoch)
    }

    private func isLeft(_ client: Int, _ visit: Int) -> Bool {
        let visits = self.clients[client].visits
        let home = visits[visit]
        return visits[visit...].prefix { !$0.isConnected || $0.epoch == home.epoch || $0.node != home.node }
            .contains { $0.node != home.node }
    }

    /// Something in the client's present session was acknowledged, so it is stored.
    private func isStored(_ client: Int) -> Bool {
        let generation = self.clients[client].generation
        return self.subscriptions.contains {
            $0.client == client && $0.generation == generation && $0.acknowledgedAt != nil
        }
    }

    /// Whether the client must find its session wherever it goes, as there was always a copy when a node died.
    func isCopied(_ client: Int) -> Bool {
        self.hasCopies && self.areDeathsCertain && !self.wasShortOfCopies && self.isStored(client)
    }

    /// Whether the client must find its session: it is back at the node of its last connection, has been nowhere else
    /// since, and that node has stored the session. Sessions are stored for certain once something in them was
    /// acknowledged, unless they have just come from another node.
    func isBack(_ client: Int) -> Bool {
        guard self.isStored(client) else { return false }
        let visits = self.clients[client].visits
        guard let now = visits.last, let last = visits.dropLast().lastIndex(where: \.isConnected) else { return false }
        // While the node was away its sessions may have moved to one that it cannot reach now.
        if self.hasCopies, !self.areDeathsCertain, visits[last].epoch != now.epoch { return false }
        let wasStored = self.deaths[visits[last].epoch].map { $0 > visits[last].time + 1_000_000_000 } ?? true
        return wasStored && visits[last...].allSatisfy { $0.node == now.node }
            && (visits[last].epoch == now.epoch || self.storing.contains(now.epoch))
    }

    /// The nodes that have had the client's session since then, or may have had it: a session may just have been moving
    /// away.
    func homes(of client: Int, since: UInt64) -> Set<Int> {
        let visits = self.clients[client].visits
        let kept = visits.indices.filter { index in
            let next = visits[index...].first { $0.isConnected && $0.epoch != visits[index].epoch }
            return next.map { since < $0.time + 3_000_000_000 } ?? true
        }
        return Set(kept.map { visits[$0].node })
    }

    /// Whether a subscriber must get a message: the subscription was acknowledged before it was sent, and the
    /// publisher's node knew of it.
    func isOwed(_ number: Int, to subscription: Subscription) -> Bool {
        let message = self.messages[number]
        guard message.acknowledgedAt != nil, message.qos != .atMostOnce, subscription.qos != .atMostOnce,
            let since = subscription.acknowledgedAt, since < message.sentAt, subscription.matches(message.topic),
            subscription.generation == self.clients[subscription.client].generation, !subscription.isUnsubscribed
        else { return false }
        if self.owedByAllNodes.contains(subscription.client) { return true }
        return subscription.linked.contains(message.epoch) || message.wholeAt > since
    }

    /// All messages that a client was given, in any of its sessions.
    func received(by client: Int) -> Set<Int> { Set(self.clients[client].received.map(\.message)) }
}
