import NIOCore
import Protocol

@testable import Cluster
@testable import DunlinClusterCore
@testable import LocalBroker

/// The duplicate rule: a client receives a message twice only for a named cause.
extension ClusterSimulation {
    /// How long a broker may postpone the deletion of an acknowledged QoS 1 delivery.
    private static let lazyWindow: UInt64 = UInt64(WriteSchedule.lazyTime.nanoseconds)

    /// Checks the client's latest receipt.
    ///
    /// - Returns: whether the same session had received the message before.
    func checkDuplicate(_ receipt: ClusterLedger.Receipt, of client: Int) -> Bool {
        guard let first = self.ledger.previousReceipt(of: receipt.message, by: client) else { return false }
        let receipts: [GroupReceipt] = self.ledger.clients[client].received
            .filter { $0.message == receipt.message && !$0.isRetained }.map { (client, $0) }
        self.report(
            .duplicate,
            cause: self.isRetransmission(receipts) ? .retransmitted : self.causeOfDuplicate(client, first, receipt),
            scope: self.scopeOfDuplicate(receipts),
            since: first.time,
            "\(self.ledger.description(receipt.message)); first \(self.describe(first, of: client)); "
                + "again \(self.describe(receipt, of: client)); \(self.describeFaults(since: first.time))"
        )
        return first.generation == receipt.generation
    }

    /// Whether the last of these receipts, which are all of one message, is a repetition that MQTT requires.
    private func isRetransmission(_ receipts: [GroupReceipt]) -> Bool {
        let ((client, previous), last) = (receipts[receipts.count - 2], receipts[receipts.count - 1])
        let message = self.ledger.messages[previous.message]
        // Each QoS 1 PUBLISH is a new message for its receiver. [MQTT-4.3.2-5]
        if message.qos == .atLeastOnce, receipts.count <= message.transmissions { return true }
        // A session sends a message again if the connection has ended without its PUBACK. [MQTT-4.4.0-1]
        guard client == last.client, previous.generation == last.receipt.generation,
            previous.visit != last.receipt.visit, self.isUnsettled(previous, of: client)
        else { return false }
        let epoch = self.ledger.clients[client].visits[previous.visit].epoch
        return previous.acknowledgedAt.map { $0 >= self.ledger.deaths[epoch, default: .max] } ?? true
    }

    private func causeOfDuplicate(
        _ client: Int,
        _ first: ClusterLedger.Receipt,
        _ second: ClusterLedger.Receipt
    ) -> Finding.Cause? {
        let message = self.ledger.messages[first.message]
        if first.generation != second.generation { return .newSession }
        if self.ledger.mayBePublishedTwice(first.message, for: client) { return .resent }
        if self.isUnsettled(first, of: client) { return .unsettled }
        if self.isWinningValue(first, second, of: client) { return .winningValue }
        guard self.profile != .links else { return nil }
        let isSplit = self.ledger.isSplit(client, since: message.sentAt)
        guard self.hasFault(since: message.sentAt) else {
            // Until two sessions are merged, both queue new messages. Without replicas, messages have no identities by
            // which the merge could recognize duplicates.
            let mayBeMerging: Bool = self.faults.hasFault(since: message.sentAt - Self.discoveryTime)
            return !self.hasReplicas && isSplit && mayBeMerging ? .historyLost : nil
        }
        if first.qos == .atMostOnce, message.qos != .atMostOnce { return .downgraded }
        if message.isWill, !self.hasReplicas || !self.clients[client].isPersistent { return .willUnrecorded }
        if self.mayBePresumed(message) { return .acceptedLate }
        // In these scripts, a node fails only while its replica is in sync, so nothing excuses a duplicate.
        if self.ledger.isScripted, self.ledger.areDeathsCertain, !self.ledger.isUnsure(since: message.sentAt) {
            return nil
        }
        if first.qos != .exactlyOnce, self.ledger.isShared(message.topic, by: client) { return .reassigned }
        guard self.hasReplicas else { return isSplit ? .historyLost : nil }
        return self.historyGap(of: client, first, second)
    }

    /// Whether a retained message was repeated after another value, or by a node that cannot know of the first receipt.
    private func isWinningValue(_ first: ClusterLedger.Receipt, _ second: ClusterLedger.Receipt, of client: Int) -> Bool
    {
        let message = self.ledger.messages[first.message]
        let record = self.ledger.clients[client]
        guard message.isRetained else { return false }
        let (old, new) = (record.visits[first.visit], record.visits[second.visit])
        // The message must be the node's current retained value, unless it arrived just after CONNACK. In that case, it
        // may have been replaced while it was queued for the client.
        let current = self.nodes[new.node].process.map { self.retained(message.topic, in: $0.broker.retained) }
        guard current == message.payload || second.time < (new.connectedAt ?? 0) + FaultHistory.second else {
            return false
        }
        if self.clients[client].previousValue != message.payload { return true }
        guard old.epoch != new.epoch else { return false }
        return self.faults.wasSeparated(new.node, message.node, from: message.sentAt, to: second.time)
            || self.faults.exits.contains { [new.node, message.node].contains($0.node) && $0.time < second.time }
    }

    /// Whether the client's previous, abandoned CONNECT may have claimed its session from a promoted replica. The
    /// claiming node then publishes the will without proof that the will's connection has ended, and so gives it a new
    /// identity.
    private func mayBePresumed(_ will: ClusterLedger.Message) -> Bool {
        guard will.isWill, will.visit > 0, self.ledger.opened.contains(will.epoch) else { return false }
        let previous: ClusterLedger.Visit = self.ledger.clients[will.publisher].visits[will.visit - 1]
        return !previous.isConnected
            && self.faults.wasSeparated(previous.node, will.node, from: previous.time, to: will.sentAt)
    }

    /// The longest time from a QoS 1 receipt until its deletion is stored and replicated, if nothing fails.
    func settlingTime(of client: Int) -> UInt64 {
        // The primary and the replica each finish the current write and then make another. Each of these four writes
        // has two disk delays.
        let disks: Double = 8 * (self.nodes.map(\.diskDelayMaxMilliseconds).max() ?? 0)
        // The network delays are the PUBACK, the round trip of an earlier batch, the batch itself, and two waits for a
        // full TCP window.
        let network: Double = 6 * self.network.delayMaxMilliseconds
        let milliseconds: Double = self.clients[client].pubAckDelayMilliseconds + network + disks
        // A loop may stall before and after the primary's wait, and at the replica.
        let stalls: UInt64 = 3 * self.shardLayout.stallNanosecondsMax
        return Self.lazyWindow + stalls + UInt64(milliseconds * 1e6)
    }

    /// Whether the connection of a QoS 1 receipt has ended before its PUBACK was certain to be replicated. That takes
    /// `settlingTime` if a crash is the only fault, and otherwise a second.
    func isUnsettled(_ receipt: ClusterLedger.Receipt, of client: Int) -> Bool {
        let record = self.ledger.clients[client]
        guard receipt.qos == .atLeastOnce, receipt.visit + 1 < record.visits.count else { return false }
        let epoch: UInt64 = record.visits[receipt.visit].epoch
        var settledAt: UInt64 = receipt.time + FaultHistory.second
        if let death = self.ledger.deaths[epoch], death > receipt.time,
            death <= record.visits[receipt.visit + 1].time,
            !self.faults.wasDisturbed(during: (receipt.time - Self.discoveryTime)..<death)
        {
            settledAt = min(settledAt, receipt.time + self.settlingTime(of: client))
        }
        // A node replicates only what it has written, so one that exits because of its disk loses its last PUBACKs.
        let node = self.nodes[record.visits[receipt.visit].node]
        let hasEnded = node.drive.isSteppingAside || node.process?.hub.configuration.epoch != epoch
        if hasEnded, node.drive.hadFault(from: receipt.time, to: settledAt) {
            return true
        }
        if record.visits[receipt.visit + 1].time < settledAt { return true }
        if self.ledger.deaths[epoch, default: .max] < settledAt { return true }
        if record.disconnectTimes.contains(where: { $0 >= receipt.time && $0 < settledAt }) { return true }
        return self.faults.pauses.contains { $0.epoch == epoch && $0.start < settledAt && $0.end > receipt.time }
    }

    // MARK: Share groups

    /// Checks that only one member of a group has received a message.
    ///
    /// - Parameter isUndisturbed: no node has failed, and neither the publisher nor a member has disconnected.
    func checkGroupDuplicate(
        _ number: Int,
        _ members: [ClusterLedger.Subscription],
        _ receipts: [GroupReceipt],
        isUndisturbed: Bool
    ) {
        guard receipts.contains(where: { $0.client != receipts[0].client }) else { return }
        let details: String = receipts.map { self.describe($0.receipt, of: $0.client) }.joined(separator: "; ")
        let faults: String = self.describeFaults(since: self.ledger.messages[number].sentAt)
        self.report(
            .duplicate,
            cause: isUndisturbed || self.ledger.isScripted
                ? nil : self.causeOfGroupDuplicate(number, members, receipts),
            scope: self.scopeOfDuplicate(receipts.sorted { $0.receipt.time < $1.receipt.time }),
            since: self.ledger.messages[number].sentAt,
            "shared \(self.ledger.description(number)); \(details); \(faults)"
        )
    }

    private func causeOfGroupDuplicate(
        _ number: Int,
        _ members: [ClusterLedger.Subscription],
        _ receipts: [GroupReceipt]
    ) -> Finding.Cause? {
        let message = self.ledger.messages[number]
        if message.qos == .atLeastOnce, receipts.count <= message.transmissions { return .retransmitted }
        if members.contains(where: { self.ledger.mayBePublishedTwice(number, for: $0.client) }) { return .resent }
        let wasDeclaredDead = self.membership.farewells.contains {
            $0.time > message.sentAt && $0.target == message.node
        }
        if message.isResent, wasDeclaredDead { return .resent }
        let earlier = receipts.sorted { $0.receipt.time < $1.receipt.time }.dropLast()
        if earlier.allSatisfy({ $0.receipt.qos != .exactlyOnce }) {
            let hasLeft = earlier.contains { self.isUnsettled($0.receipt, of: $0.client) }
            return hasLeft || self.profile != .links && self.hasFault(since: message.sentAt) ? .reassigned : nil
        }
        if self.ledger.hasSecondDeath { return .historyLost }
        if members.contains(where: { self.ledger.isSplit($0.client, since: message.sentAt) }) { return .otherSide }
        // If a member's session is not persistent, the record of what it has received is lost when its node fails.
        for member in members where !self.clients[member.client].isPersistent {
            let record = self.ledger.clients[member.client]
            guard let receipt = record.received.first(where: { $0.message == number }) else { continue }
            if self.ledger.deaths[record.visits[receipt.visit].epoch] != nil { return .reassigned }
        }
        return nil
    }
}

extension ClusterLedger {
    /// Whether a publisher's retransmission may have become a second message, with an identity of its own.
    fileprivate func mayBePublishedTwice(_ number: Int, for client: Int) -> Bool {
        let message = self.messages[number]
        guard message.isResent else { return false }
        if message.qos == .atLeastOnce || self.isLostWithNode(number, for: client) { return true }
        let publisher = self.clients[message.publisher]
        if self.mayHaveTwoSessions(message.publisher, since: message.sentAt) { return true }
        // The node that received the retransmission may have failed in turn.
        let acknowledgedAt: UInt64 = message.acknowledgedAt ?? .max
        return publisher.visits.contains { (visit: Visit) -> Bool in
            guard visit.time > message.sentAt, let death = self.deaths[visit.epoch] else { return false }
            return death < acknowledgedAt
        }
    }

    /// Whether a message was resent because its node failed, and the other nodes need not recognize it.
    func isLostWithNode(_ number: Int, for client: Int) -> Bool {
        let message = self.messages[number]
        return message.isResent && self.deaths[message.epoch] != nil && !self.isRecognizedAsResent(number, by: client)
    }

    /// Whether the nodes must recognize a retransmission after the death of the publisher's node, because that node had
    /// a replica. This excludes a share group's message, which may go to a different member each time.
    private func isRecognizedAsResent(_ number: Int, by client: Int) -> Bool {
        let message = self.messages[number]
        return message.qos == .exactlyOnce && self.areDeathsCertain && self.isReplicated(since: message.sentAt)
            && !self.isShared(message.topic, by: client)
            && self.opened.contains(message.epoch) && !self.hasMigrated(client, since: message)
            && self.isSentAgainOnce(message)
    }

    /// Whether the publisher has kept its session since it sent the message, and has tried at most one process since.
    private func isSentAgainOnce(_ message: Message) -> Bool {
        let publisher = self.clients[message.publisher]
        let later = publisher.visits.lazy.filter { $0.time > message.sentAt }.map(\.epoch)
        // The session of an offline publisher also changes nodes when the node that has adopted it dies.
        let deaths = self.deaths.values.count { $0 >= message.sentAt }
        return publisher.generationAt <= message.sentAt && Set(later).count <= 1 && deaths <= 1
    }

    /// Whether a client has changed nodes since a message was sent, which matters because only a session's own node
    /// knows what the session has received. If the client was on the publisher's node, which died, its first change of
    /// node does not count.
    private func hasMigrated(_ client: Int, since message: Message) -> Bool {
        let visits = self.clients[client].visits
        let home = visits.last { $0.time <= message.sentAt && $0.isConnected }?.epoch
        let later = Set(visits.lazy.filter { $0.time > message.sentAt }.map(\.epoch))
        return home == message.epoch ? later.count > 1 : !later.isSubset(of: home.map { [$0] } ?? [])
    }
}
