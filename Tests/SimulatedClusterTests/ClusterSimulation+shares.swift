import NIOCore
import Protocol

@testable import Cluster
@testable import LocalBroker

/// Who of a share group gets a message.
extension ClusterSimulation {
    typealias GroupReceipt = (client: Int, receipt: ClusterLedger.Receipt)

    /// Without storage, a node's death takes the messages that it has confirmed and its members have not acknowledged.
    func noteLostShares(of process: VirtualNode.Process) {
        for session in process.sessions where session.state.storedNumber == 0 {
            session.state.log.forEachUndelivered { _, record in
                let payload = MessageRecord.read(record).map { String(decoding: $0.payload, as: UTF8.self) }
                if let number = payload.flatMap({ Int($0) }) { self.ledger.lostShares.insert(number) }
            }
        }
    }

    /// No job waits for an offline member while another one is connected and all nodes are linked.
    func watchJobs() {
        var waiting: [String: UInt64] = [:]
        defer { self.waitingJobs = waiting }
        guard self.wholeSince != nil, self.faults.pauses.allSatisfy({ $0.end < self.time.now }) else { return }
        for process in self.living.compactMap(\.process) {
            for session in process.sessions where session.connection == nil && session.phase == .present {
                guard let job = session.state.log.entries.first(where: \.isMovableJob),
                    let filter = session.state.shares.filter(job.share), self.hasIdleMember(of: filter)
                else { continue }
                let key = "job \(job.key) of \(session.clientID.text) in process \(process.epoch)"
                waiting[key] = self.waitingJobs[key] ?? self.time.now
                guard self.time.now - waiting[key, default: 0] > 4 * FaultHistory.second else { continue }
                return self.breaks("\(key) waits although a member is connected")
            }
        }
    }

    private func hasIdleMember(of filter: [UInt8]) -> Bool {
        self.living.compactMap(\.process).flatMap(\.sessions).contains {
            $0.connection != nil && $0.state.subscriptions[FilterKey(filter)] != nil && !$0.state.log.hasUnsent
        }
    }

    /// One member of each group has got each message. More than one may have it only if a member went away.
    func judgeShares() {
        let groups = Dictionary(grouping: self.ledger.subscriptions.filter { $0.group != nil }) { $0.group ?? "" }
        for (group, members) in groups.sorted(by: { $0.key < $1.key }) {
            for number in self.ledger.messages.indices {
                let message = self.ledger.messages[number]
                guard members.contains(where: { $0.matches(message.topic) }) else { continue }
                let receipts = Set(members.map(\.client)).sorted().flatMap { client in
                    self.ledger.clients[client].received.filter { $0.message == number }.map { (client, $0) }
                }
                if let wrong = self.judge(number, of: members, receipts) {
                    return self.breaks("group \(group): \(self.ledger.words(number)) \(wrong)")
                }
            }
        }
    }

    private func judge(
        _ number: Int,
        of members: [ClusterLedger.Subscription],
        _ receipts: [GroupReceipt]
    ) -> String? {
        let isQuiet = self.isQuiet(number, members)
        let isCalm = self.weather == .links
        self.checkGroupDuplicate(number, members, receipts, isUndisturbed: isQuiet && isCalm)
        guard receipts.isEmpty, members.allSatisfy({ $0.qos != .atMostOnce }) else { return nil }
        if self.ledger.isScripted { return "came to nobody" }
        if self.weather.isOperated {
            // In these profiles all members have persistent sessions.
            return members.contains(where: { self.ledger.isOwed(number, to: $0) }) ? "came to nobody" : nil
        }
        // At QoS 2, a message that one member has begun to receive is for nobody else, even if its session ends. (MQTT
        // 5, section 4.8.2)
        let mayHaveBegun = members.contains { $0.qos == .exactlyOnce && self.mayHaveEnded($0, since: number) }
        guard self.ledger.messages[number].qos == .atLeastOnce || !mayHaveBegun else { return nil }
        // Whether some member stayed and must get the message.
        let stays = members.contains {
            self.ledger.isOwed(number, to: $0) && !self.isExcused(number, $0) && (isCalm || self.isReached(number, $0))
        }
        return stays && !self.ledger.lostShares.contains(number) ? "came to nobody" : nil
    }

    /// Whether the session of a subscription has ended, and may have done so after the message was sent.
    private func mayHaveEnded(_ member: ClusterLedger.Subscription, since number: Int) -> Bool {
        let record = self.ledger.clients[member.client]
        return member.generation != record.generation && record.generationAt > self.ledger.messages[number].sentAt
    }

    /// Whether the publisher and all members have stayed. A publisher that comes back repeats what was not
    /// acknowledged, and a message that a member has not taken goes to another one.
    private func isQuiet(_ number: Int, _ members: [ClusterLedger.Subscription]) -> Bool {
        let message = self.ledger.messages[number]
        return !Set(members.map(\.client) + [message.publisher]).contains { client in
            self.ledger.clients[client].departures.contains { $0 > message.sentAt }
                || self.ledger.clients[client].visits.contains { $0.time > message.sentAt }
        }
    }

    /// Whether this member can be chosen: its nodes are not taken for dead, and the publisher's node is still alive.
    private func isReached(_ number: Int, _ member: ClusterLedger.Subscription) -> Bool {
        let message = self.ledger.messages[number]
        let homes = self.ledger.homes(of: member.client, since: message.sentAt)
        return self.ledger.deaths[message.epoch] == nil
            && !self.membership.farewells.contains { $0.time > message.sentAt && homes.contains($0.target) }
    }
}
