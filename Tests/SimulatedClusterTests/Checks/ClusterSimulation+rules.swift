import NIOCore
import Protocol

@testable import Cluster
@testable import DunlinClusterCore
@testable import DunlinStorage
@testable import LocalBroker

/// The checks of the delivery guarantees at the end of a run.
extension ClusterSimulation {
    func checkGuarantees() {
        self.awaitRetainedRepair()
        self.checkConnections()
        self.checkLosses()
        self.checkIdentifiers()
        self.checkShares()
        self.checkWills()
        self.checkRetained()
        self.checkLastValues()
        self.checkRetainedBirths()
        self.finalCheck?()
    }

    /// Checks that each client has exactly one connection and one session.
    func checkConnections() {
        for client in self.regularClients {
            let name = client.clientID
            let holders = self.nodes.filter { $0.process?.session(of: name) != nil }
            let connected = holders.filter { $0.process?.session(of: name)?.connection != nil }
            guard holders.count == 1, connected.count == 1, connected.first === client.node else {
                let phases = holders.compactMap { $0.process?.session(of: name)?.phase }
                return self.reportViolation(
                    "\(client.name) is at \(client.node?.name ?? "no node"), its sessions at \(holders.map(\.name)), "
                        + "\(phases), "
                        + "connections at \(connected.map(\.name))"
                )
            }
        }
    }

    /// Records the QoS 2 identifiers that a later PUBREL may refer to, even if their messages never reach the client.
    func watchIdentifiers() {
        self.network.onClientAccepted = { [unowned self] client, channel in
            channel.onWrite = SocketIdentifiers(for: self.clients[client]).onWrite
        }
    }

    /// Checks that the last value that a subscriber received on a topic is the retained one. This applies only if the
    /// subscriber was connected when the retained value was published, or has received it at some point.
    func checkLastValues() {
        for subscription in self.ledger.subscriptions where subscription.group == nil && !subscription.isUnsubscribed {
            let (client, record) = (self.clients[subscription.client], self.ledger.clients[subscription.client])
            guard subscription.generation == record.generation, let node = client.node?.process else { continue }
            for (topic, last) in client.lastValues.sorted(by: { $0.key < $1.key })
            where topic.hasPrefix("r/") && subscription.matches(topic) {
                let value = self.retained(topic, in: node.broker.retained)
                let writes = self.ledger.messages.indices.filter {
                    self.ledger.messages[$0].topic == topic && self.ledger.messages[$0].payload == value
                }
                // If the retained value has expired, no published message matches it, and the topic is skipped.
                guard last != value, let first = writes.first, self.hasAccurateClocks || !value.isEmpty else {
                    continue
                }
                let wasConnected = record.visits.last?.connectedAt ?? .max < self.ledger.messages[first].sentAt
                let hasReceivedValue =
                    self.ledger.received(by: client.index).contains(first) && subscription.qos != .atMostOnce
                guard wasConnected || hasReceivedValue, writes.contains(where: self.ledger.unchecked.contains) else {
                    continue
                }
                let since = self.ledger.messages[first].sentAt
                self.report(
                    .staleValue,
                    since: since,
                    "\(client.name) ends on '\(last)' instead of \(self.ledger.description(first))"
                )
            }
        }
    }

    /// Waits until the retained stores agree. A value that survived only in a queue is restored seconds after its
    /// delivery, and then spreads by anti-entropy.
    private func awaitRetainedRepair() {
        guard !self.ledger.deaths.isEmpty else { return }
        self.wait("the retained stores converge") {
            let digests = self.living.compactMap { $0.process?.broker.retained.digests(nowMilliseconds: 0) }
            return digests.allSatisfy { $0 == digests[0] }
        }
    }

    /// Checks that no client still waits for a PUBREL. Such a client would drop the next message with that identifier.
    private func checkIdentifiers() {
        for client in self.clients {
            for packetID in client.unreleased.keys.sorted() where client.hasOneSeries(for: packetID) {
                return self.reportViolation("\(client.name) never gets PUBREL for identifier \(packetID)")
            }
        }
    }

    /// Checks that all nodes have the same retained messages, and that each topic has its last acknowledged value or a
    /// later one.
    func checkRetained() {
        let stores = self.nodes.compactMap { node in node.process.map { (node, $0.broker.retained) } }
        for (node, store) in stores {
            guard let first = stores.first, store.digests(nowMilliseconds: 0) != first.1.digests(nowMilliseconds: 0)
            else {
                continue
            }
            return self.reportViolation("\(node.name) retains something else than \(first.0.name)")
        }
        guard let store = stores.first?.1 else { return }
        for topic in Set(self.ledger.messages.map(\.topic)).sorted() {
            guard let number = Int(self.retained(topic, in: store)), !self.ledger.messages[number].isRetained else {
                continue
            }
            return self.reportViolation(
                "\(self.ledger.description(number)) is retained, but was published without that flag"
            )
        }
        guard self.profile == .links || self.isDurable && self.hasAccurateClocks else { return }
        // Which of several writers was the last depends on their nodes' clocks.
        let writes = Dictionary(
            grouping: self.ledger.messages.indices.filter { self.ledger.messages[$0].topic.hasPrefix("r/") }
        ) {
            self.ledger.messages[$0].topic
        }
        for (topic, numbers) in writes.sorted(by: { $0.key < $1.key }) {
            guard topic != Self.sharedTopic else { continue }
            guard let last = numbers.lastIndex(where: { self.ledger.messages[$0].acknowledgedAt != nil }) else {
                continue
            }
            self.tally.retained.checked += 1
            let allowed = numbers[last...].map { self.ledger.messages[$0].payload }
            let payload = self.retained(topic, in: store)
            guard !allowed.contains(payload) else { continue }
            let text = "\(topic) retains '\(payload)' instead of \(self.ledger.description(numbers[last]))"
            let older = numbers[..<last].map { self.ledger.messages[$0] }.filter { $0.payload == payload }
            let newest = self.ledger.messages[numbers[last]]
            guard older.contains(where: { self.mayBeWrittenLate($0, after: newest) }) else {
                return self.reportViolation(text)
            }
            self.tally.retained.excused += 1
        }
    }

    /// Whether a frozen node may have read a message from an abandoned connection after the publisher's newer one.
    private func mayBeWrittenLate(_ old: ClusterLedger.Message, after new: ClusterLedger.Message) -> Bool {
        guard old.isResent || old.acknowledgedAt == nil else { return false }
        return self.faults.pauses.contains { pause in
            pause.start < old.acknowledgedAt ?? .max && pause.end > new.sentAt
                && self.sources(of: old).contains { $0.epoch == pause.epoch }
        }
    }

    func retained(_ topic: String, in store: RetainedStore) -> String {
        let entry = Array(topic.utf8).withUnsafeBytes { store.message(topic: $0, nowMilliseconds: 0) }
        return entry?.withRecord { record in
            MessageRecord.read(record).map { String(decoding: $0.payload, as: UTF8.self) } ?? ""
        } ?? ""
    }

    /// Checks that no node keeps a session, route, connection or queued message after all clients have left.
    func checkQuiescence() {
        for node in self.nodes {
            guard let process = node.process else { continue }
            let left = process.hub.statistics.filter { $0.queuedMessages > 0 || !$0.isInSync }.map(\.peer)
            if !left.isEmpty { self.reportViolation("\(node.name) still has something for \(left)") }
            if process.hub.ownTable.count > 0 {
                self.reportViolation("\(node.name) still has \(process.hub.ownTable.count) routes")
            }
            let sessions = process.shards.flatMap { $0.sessions.values.map(\.clientID.text) }
            if !sessions.isEmpty { self.reportViolation("\(node.name) still has sessions of \(sessions)") }
            for shard in process.shards where !shard.connections.isEmpty {
                self.reportViolation("\(node.name) still has \(shard.connections.count) connections")
            }
            if process.shard.shared.directory.count > 0 {
                self.reportViolation("\(node.name) still has clients in its directory")
            }
            if process.links.migrations?.residualQueues.isEmpty == false {
                self.reportViolation("\(node.name) still has residual queues")
            }
            if !(process.links.migrations?.isIdle ?? false) {
                self.reportViolation("\(node.name) still moves sessions")
            }
            if let outbox = process.failover.outbox, !outbox.queue.segments.isEmpty {
                self.reportViolation(
                    "\(node.name) still has \(outbox.queue.segments.map(\.progress)) in its outbox, with gaps \(outbox.members.gaps)"
                )
            }
            self.checkDisk(of: node, process)
        }
        self.run(milliseconds: 1)
    }

    /// Only retained messages, and settings that describe the node and its peers, may remain on disk.
    private func checkDisk(of node: VirtualNode, _ process: VirtualNode.Process) {
        guard let disk = node.disk else { return }
        Task(executorPreference: process.executor) {
            for value in try await disk.read(.settings, after: nil, limit: 1_000) {
                guard case .setting(let name) = value.key,
                    [SessionMark.prefix, StoredReleases.settingPrefix].contains(where: name.hasPrefix)
                else {
                    continue
                }
                self.reportViolation("\(node.name) still has stored \(name)")
            }
            for table in StorageTable.allCases where ![.settings, .retained].contains(table) {
                let values = try await disk.read(table, after: nil, limit: 10)
                if !values.isEmpty { self.reportViolation("\(node.name) still has stored \(values)") }
            }
        }
    }
}
