import NIOCore
import Protocol

@testable import Cluster
@testable import DunlinClusterCore
@testable import DunlinStorage
@testable import LocalBroker

/// What is promised, looked at when all is over.
extension ClusterSimulation {
    func judge() {
        self.judgeConnections()
        self.judgeMessages()
        self.judgeIdentifiers()
        self.judgeShares()
        self.judgeWills()
        self.judgeRetained()
        self.checkRetainedBirths()
        self.finalCheck?()
    }

    /// One connection and one session for each client.
    private func judgeConnections() {
        for client in self.clients {
            let name = client.clientID
            let holders = self.nodes.filter { $0.process?.session(of: name) != nil }
            let connected = holders.filter { $0.process?.session(of: name)?.connection != nil }
            guard holders.count == 1, connected.count == 1, connected.first === client.node else {
                let phases = holders.compactMap { $0.process?.session(of: name)?.phase }
                return self.breaks(
                    "\(client.name) is at \(client.node?.name ?? "no node"), its sessions at \(holders.map(\.name)), "
                        + "\(phases), "
                        + "connections at \(connected.map(\.name))"
                )
            }
        }
    }

    /// Each acknowledged message has come to all subscribers that must get it.
    private func judgeMessages() {
        for subscription in self.ledger.subscriptions where subscription.group == nil {
            let received = self.ledger.received(by: subscription.client)
            for number in self.ledger.messages.indices where !self.ledger.messages[number].payload.isEmpty {
                guard self.ledger.isOwed(number, to: subscription) else { continue }
                self.deliveries.checked += 1
                guard !received.contains(number) else { continue }
                guard !self.isExcused(number, subscription) else {
                    self.deliveries.excused += 1
                    continue
                }
                return self.breaks(
                    "\(self.clients[subscription.client].name) never gets \(self.ledger.words(number)), "
                        + "subscribed to \(subscription.filter) since \((subscription.acknowledgedAt ?? 0) / 1_000_000)"
                )
            }
        }
    }

    /// No client waits for a PUBREL. It would drop the next message with that identifier.
    private func judgeIdentifiers() {
        for client in self.clients where self.ledger.hasOneSeriesOfIdentifiers(client.index) {
            guard let packetID = client.unreleased.keys.min() else { continue }
            return self.breaks("\(client.name) never gets PUBREL for identifier \(packetID)")
        }
    }

    /// Whether a fault can have affected this one message. It rests only on the faults and on what clients saw.
    private func wasExposed(_ number: Int, _ subscription: ClusterLedger.Subscription) -> Bool {
        let sentAt = self.ledger.messages[number].sentAt
        guard self.clients[subscription.client].isKept else {
            return self.faults.hasFault(since: sentAt - Self.acquaintance)
        }
        let memoryLosses = self.faults.exits.filter { self.nodes[$0.node].disk == nil }.map(\.time)
        if memoryLosses.contains(where: { $0 >= sentAt }) { return true }
        // Otherwise the subscription itself must have been lost.
        return memoryLosses.contains { $0 >= subscription.requestedAt }
            && !self.ledger.received(by: subscription.client).contains {
                $0 > number && subscription.matches(self.ledger.messages[$0].topic)
            }
    }

    /// Whether a message may be lost, as `docs/guides/delivery-guarantees.md` says.
    func isExcused(_ number: Int, _ subscription: ClusterLedger.Subscription) -> Bool {
        guard self.weather != .links else { return false }
        let message = self.ledger.messages[number]
        let client = self.ledger.clients[subscription.client]
        if self.ledger.hasSecondDeath || self.ledger.isScripted || self.isDurable,
            self.clients[subscription.client].isKept
        {
            return false
        }
        guard self.wasExposed(number, subscription) else { return false }
        if self.ledger.isExcusedBySplit(subscription.client) || self.ledger.isUnsure { return true }
        // A node's death takes what it had in memory: messages for the session, and those just coming from the
        // publisher.
        let since = subscription.acknowledgedAt ?? 0
        let isKept = self.clients[subscription.client].isKept
        if self.ledger.mayHaveEnded(subscription.client, isKept: isKept, since: since) { return true }
        // The publisher's node has died. Messages that it had acknowledged for kept sessions are lost only if it took
        // the session's node for dead, was holding them for it, or had waited for it in vain. After its restart it may
        // have acknowledged messages before it had found all other nodes.
        let homes = client.visits.map(\.node)
        let isSafe =
            self.clients[subscription.client].isKept
            && message.acknowledgedAt.map { $0 < message.sentAt + 4_500_000_000 } == true
            && !self.membership.farewells.contains { $0.observer == message.node && homes.contains($0.target) }
            && !client.visits.contains { visit in
                self.ledger.deaths[visit.epoch].map { $0 < message.acknowledgedAt ?? 0 } == true
            }
        if let death = self.ledger.deaths[message.epoch] {
            let isOfProcess = message.acknowledgedAt.map { $0 <= death } == true
            if !isSafe || !isOfProcess { return true }
        }
        guard !self.clients[subscription.client].isKept else { return false }
        // A session that ends with its connection gets nothing from nodes that take its own node for dead.
        let later = self.ledger.clients[message.publisher].visits.filter {
            message.isResent && (message.sentAt...max(message.sentAt, message.acknowledgedAt ?? 0)).contains($0.time)
        }
        let sources = [message.node] + later.map(\.node)
        return self.membership.farewells.contains {
            (sources.contains($0.observer) && homes.contains($0.target))
                || (sources.contains($0.target) && homes.contains($0.observer))
        }
    }

    /// All nodes have the same retained messages. For each topic, that is the last value that was acknowledged, or a
    /// later one.
    private func judgeRetained() {
        let stores = self.nodes.compactMap { node in node.process.map { (node, $0.broker.retained) } }
        for (node, store) in stores {
            guard let first = stores.first, store.digests(nowMilliseconds: 0) != first.1.digests(nowMilliseconds: 0)
            else {
                continue
            }
            return self.breaks("\(node.name) retains something else than \(first.0.name)")
        }
        guard self.weather == .links, let store = self.nodes.first?.process?.broker.retained else { return }
        // Which of several writers was the last depends on their nodes' clocks.
        let writes = Dictionary(
            grouping: self.ledger.messages.indices.filter { self.ledger.messages[$0].topic.hasPrefix("r/") }
        ) {
            self.ledger.messages[$0].topic
        }
        for (topic, numbers) in writes.sorted(by: { $0.key < $1.key }) {
            guard topic != Self.sharedTopic else { continue }
            let last = numbers.lastIndex { self.ledger.messages[$0].acknowledgedAt != nil } ?? 0
            let allowed = numbers[last...].map { self.ledger.messages[$0].payload }
            let payload = self.retained(topic, in: store)
            guard !allowed.contains(payload) else { continue }
            return self.breaks("\(topic) retains '\(payload)' and not \(allowed)")
        }
    }

    func retained(_ topic: String, in store: RetainedStore) -> String {
        let entry = Array(topic.utf8).withUnsafeBytes { store.message(topic: $0, nowMilliseconds: 0) }
        return entry?.withRecord { record in
            MessageRecord.read(record).map { String(decoding: $0.payload, as: UTF8.self) } ?? ""
        } ?? ""
    }

    /// Nothing waits, nothing is kept.
    func judgeRest() {
        for node in self.nodes {
            guard let process = node.process else { continue }
            let left = process.hub.statistics.filter { $0.queuedMessages > 0 || !$0.isInStep }.map(\.peer)
            if !left.isEmpty { self.breaks("\(node.name) still has something for \(left)") }
            if process.hub.ownTable.count > 0 {
                self.breaks("\(node.name) still has \(process.hub.ownTable.count) routes")
            }
            let sessions = process.shards.flatMap { $0.sessions.keys.map(\.text) }
            if !sessions.isEmpty { self.breaks("\(node.name) still has sessions of \(sessions)") }
            for shard in process.shards where !shard.connections.isEmpty {
                self.breaks("\(node.name) still has \(shard.connections.count) connections")
            }
            if process.shard.shared.directory.count > 0 {
                self.breaks("\(node.name) still has clients in its directory")
            }
            if process.links.takeover?.remnants.isEmpty == false { self.breaks("\(node.name) still has remnants") }
            if !(process.links.takeover?.isIdle ?? false) { self.breaks("\(node.name) still moves sessions") }
            self.judgeDisk(of: node, process)
        }
        self.run(milliseconds: 1)
    }

    /// Only retained messages may stay, and what a node must know of itself and its peers.
    private func judgeDisk(of node: VirtualNode, _ process: VirtualNode.Process) {
        guard let disk = node.disk else { return }
        Task(executorPreference: process.executor) {
            for value in try await disk.read(.settings, after: nil, limit: 1_000) {
                guard case .setting(let name) = value.key, name.hasPrefix(ProvisionalSession.settingPrefix) else {
                    continue
                }
                self.breaks("\(node.name) still has stored \(name)")
            }
            for table in StorageTable.allCases where ![.settings, .retained].contains(table) {
                let values = try await disk.read(table, after: nil, limit: 10)
                if !values.isEmpty { self.breaks("\(node.name) still has stored \(values.map(\.key))") }
            }
        }
    }
}
