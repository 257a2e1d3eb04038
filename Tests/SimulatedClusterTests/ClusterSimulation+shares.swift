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
        guard self.ledger.messages[number].qos == .atLeastOnce || (isQuiet && isCalm) else { return nil }
        // Whether some member stayed and must get the message.
        let stays = members.contains {
            self.ledger.isOwed(number, to: $0) && !self.isExcused(number, $0) && (isCalm || self.isReached(number, $0))
        }
        return stays && !self.ledger.lostShares.contains(number) ? "came to nobody" : nil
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
