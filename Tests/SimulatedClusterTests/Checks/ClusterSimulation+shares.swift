import NIOCore
import Protocol

@testable import Cluster
@testable import LocalBroker

/// The rules for share groups. A job is a message for a share group.
extension ClusterSimulation {
    typealias GroupReceipt = (client: Int, receipt: ClusterLedger.Receipt)

    /// Records the jobs that are lost when a node without storage dies: those that the node has confirmed, but that its
    /// group members have not acknowledged.
    func noteLostShares(of process: VirtualNode.Process) {
        for session in process.sessions where session.state.storedNumber == 0 {
            session.state.queue.forEachUndelivered { _, record in
                let payload = MessageRecord.read(record).map { String(decoding: $0.payload, as: UTF8.self) }
                if let number = payload.flatMap({ Int($0) }) { self.ledger.lostShares.insert(number) }
            }
        }
    }

    /// Checks that no job waits for an offline member while another member is connected and all nodes are linked.
    func watchJobs() {
        var waiting: [String: UInt64] = [:]
        defer { self.waitingJobs = waiting }
        guard self.fullyLinkedSince != nil, self.nodes.allSatisfy({ $0.drive.fault == nil }),
            self.faults.pauses.allSatisfy({ $0.end < self.time.now })
        else { return }
        for process in self.living.compactMap(\.process) {
            for session in process.sessions where session.connection == nil && session.phase == .present {
                guard let job = session.state.queue.entries.first(where: \.isMovableJob),
                    let filter = session.state.shares.filter(job.share), self.hasIdleMember(of: filter)
                else { continue }
                let key = "job \(job.key) of \(session.clientID.text) in process \(process.epoch)"
                waiting[key] = self.waitingJobs[key] ?? self.time.now
                guard self.time.now - waiting[key, default: 0] > 4 * FaultHistory.second else { continue }
                return self.reportViolation("\(key) waits although a member is connected")
            }
        }
    }

    private func hasIdleMember(of filter: [UInt8]) -> Bool {
        self.living.compactMap(\.process).flatMap(\.sessions).contains {
            $0.connection != nil && $0.state.subscriptions[FilterKey(filter)] != nil && !$0.state.queue.hasUnsent
        }
    }

    /// Checks that each job has reached one member of its group. Several members may receive a job only if one has
    /// disconnected.
    func checkShares() {
        let groups = Dictionary(grouping: self.ledger.subscriptions.filter { $0.group != nil }) { $0.group ?? "" }
        for (group, members) in groups.sorted(by: { $0.key < $1.key }) {
            for number in self.ledger.unchecked {
                let message = self.ledger.messages[number]
                guard members.contains(where: { $0.matches(message.topic) }) else { continue }
                let receipts = Set(members.map(\.client)).sorted().flatMap { client in
                    self.ledger.clients[client].received.filter { $0.message == number }.map { (client, $0) }
                }
                if let wrong = self.check(number, of: members, receipts) {
                    return self.reportViolation("group \(group): \(self.ledger.description(number)) \(wrong)")
                }
            }
        }
    }

    private func check(
        _ number: Int,
        of members: [ClusterLedger.Subscription],
        _ receipts: [GroupReceipt]
    ) -> String? {
        let isQuiet = self.isQuiet(number, members)
        let isCalm = self.profile == .links
        self.checkGroupDuplicate(number, members, receipts, isUndisturbed: isQuiet && isCalm)
        guard members.allSatisfy({ $0.qos != .atMostOnce }),
            self.ledger.isScripted || members.contains(where: { self.ledger.isOwed(number, to: $0) })
        else { return nil }
        self.tally.jobs.checked += 1
        guard receipts.isEmpty else { return nil }
        guard !self.ledger.isScripted, self.mayBeLost(job: number, of: members) else { return "came to nobody" }
        self.tally.jobs.excused += 1
        if self.mayEndWithSession(job: number, of: members) { self.tally.endedJobs += 1 }
        return nil
    }

    /// Once its delivery has begun, a QoS 2 job ends with the member's session. [MQTT-4.8.2-5]
    private func mayEndWithSession(job number: Int, of members: [ClusterLedger.Subscription]) -> Bool {
        guard self.ledger.messages[number].qos == .exactlyOnce else { return false }
        return members.contains {
            $0.qos == .exactlyOnce && self.mayHaveEnded($0, since: number)
                && (!self.clients[$0.client].isPersistent || self.isExcused(number, $0))
        }
    }

    /// A job may be lost only if an ordinary message for one of the members could be, and no other member can take it.
    private func mayBeLost(job number: Int, of members: [ClusterLedger.Subscription]) -> Bool {
        if self.mayEndWithSession(job: number, of: members) { return true }
        // Behind a partition, a non-persistent session can outlast the client's next session, and still be sent jobs.
        let ended = members.filter { $0.generation != self.ledger.clients[$0.client].generation }.map {
            self.clients[$0.client]
        }
        if ended.contains(where: { !$0.isPersistent && $0.writtenPayloads.contains("\(number)") }) { return true }
        guard members.contains(where: { self.isExcused(number, $0) }) else { return false }
        return self.ledger.lostShares.contains(number)
            || !members.contains {
                self.ledger.isOwed(number, to: $0) && !self.isExcused(number, $0) && self.isReached(number, $0)
            }
    }

    /// Whether the session of a subscription has ended, and may have done so after the message was sent.
    private func mayHaveEnded(_ member: ClusterLedger.Subscription, since number: Int) -> Bool {
        let record = self.ledger.clients[member.client]
        return member.generation != record.generation && record.generationAt > self.ledger.messages[number].sentAt
    }

    /// Whether the publisher and all members have stayed connected. A publisher that reconnects retransmits its
    /// unacknowledged messages, and a member's unacknowledged job goes to another member.
    private func isQuiet(_ number: Int, _ members: [ClusterLedger.Subscription]) -> Bool {
        let message = self.ledger.messages[number]
        return !Set(members.map(\.client) + [message.publisher]).contains { client in
            self.ledger.clients[client].disconnectTimes.contains { $0 > message.sentAt }
                || self.ledger.clients[client].visits.contains { $0.time > message.sentAt }
        }
    }

    /// Whether the job can be given to this member: no node with the member's session was declared dead since the job
    /// was sent, and the publisher's node is still alive.
    private func isReached(_ number: Int, _ member: ClusterLedger.Subscription) -> Bool {
        let message = self.ledger.messages[number]
        let holders = self.ledger.holders(of: member.client, since: message.sentAt)
        return self.ledger.deaths[message.epoch] == nil
            && !self.membership.farewells.contains { $0.time > message.sentAt && holders.contains($0.target) }
    }
}
