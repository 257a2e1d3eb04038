import Logging
import NIOCore
import Support
import Synchronization

/// Delays the acknowledgements of one tick until the peers have the messages that the tick has forwarded to them.
///
/// A publisher deletes its message when it gets PUBACK or PUBREC. If a persistent subscriber is on another node and the
/// message is still in this node's memory, a crash would lose it. The acknowledgement therefore waits until each
/// *required* peer, one with a persistent session that receives the message at QoS 1 or 2, has confirmed it or the
/// stored outbox has it. A retained message also waits for the other peers, which are *optional* (`PeerQuorum`).
///
/// A *tick* is one pass of a shard's event loop (see `Shard`). Waits are per tick rather than per message, and have two
/// halves, because only the link shard knows the links:
///
/// - A `PeerPromise` belongs to the publishers' shard. All acknowledgements of a tick share it.
/// - A `PeerWait` belongs to the link shard. It has an entry in the `PeerOutlet` of each awaited peer, with the
///   outlet's `appended` position at that time. The peer has the messages once `finished` reaches that position.
///
/// ```text
/// publisher's shard                   link shard                               peer
/// awaitPeer, awaitPeers
/// end of the tick:
///   post the messages        ------>  append them to the outlet       ------>  deliver or store
///   request                  ------>  whenPeersHave creates the wait
///                                     PeerOutlet.onFinished           <------  confirm
/// onPeersHave                <------  PeerWait.review: quorum reached
/// send PUBACK or PUBREC
/// ```
///
/// The request follows the messages through the same mailbox, so the recorded position always covers them.
///
/// A peer's failure must not block publishers indefinitely:
///
/// - If a required peer does not confirm within `peerWaitMax`, its messages are stored in the outbox, and the wait ends
///   with that write. The peer is then *overdue*: later messages go to the outbox without waiting for it, until it has
///   caught up (`PeerResponsiveness`).
/// - If a required peer is absent, its messages go to the outbox at once. The exception is the short time in which a
///   promoted replica is expected to take its place (`PeerOutlet.awaitedUntil`).
/// - An optional peer that has stalled is no longer awaited once another node has the messages.
/// - On a node without an outbox, the outcome in the first two cases is `unconfirmed`. The messages are acknowledged
///   anyway, and exist only on this node.
/// - If the outbox cannot be written, the outcome is `failed`. The connection treats that like any failed write.
///
/// An acknowledgement to a peer never waits for another peer, because two nodes could then wait for each other. A
/// message that is passed on to a further node is stored in the outbox instead (`PeerConfirmations.storeForwarded`).
///
/// Owned by the shard's event loop.
final class PeerPromise {
    enum Outcome: Sendable {
        /// The peers have the messages, or the outbox has stored them.
        case safe
        /// Some messages are only on this node, for example because it has no data directory and so no outbox.
        case unconfirmed
        /// The outbox could not store or replicate the messages.
        case failed
    }

    fileprivate var outcome: Outcome?
    var isOpen: Bool { self.outcome == nil }
    var hasFailed: Bool { self.outcome == .failed }
    fileprivate var connections: [Connection] = []
    /// How many messages wait for the promise. `ShardStatistics.unconfirmedByPeers` counts them after a timeout.
    var messages: Int = 0
    /// Called when the wait ends, with whether the outcome is `safe`.
    var afterwards: [(_ isConfirmed: Bool) -> Void] = []
}

@available(*, unavailable)
extension PeerPromise: Sendable {}

/// The peers that this tick's acknowledgements wait for, and the promises of earlier ticks that are still open.
struct PeerPromises {
    fileprivate var promise: PeerPromise?
    /// The required peers of this tick.
    fileprivate var peers: Set<PeerSlot> = []
    /// Every peer is required, whatever `peers` contains.
    fileprivate var awaitsAllPeers = false
    /// The tick has forwarded a retained message, so the other peers are optional.
    fileprivate var hasRetained: Bool = false
    /// Used on the link shard only.
    fileprivate var isStallCheckScheduled: Bool = false
    fileprivate var open: [UInt64: PeerPromise] = [:]
    fileprivate var lastNumber: UInt64 = 0
}

/// Waits for peers before a message is acknowledged. `PeerPromise` explains the mechanism.
struct PeerConfirmations {
    let shard: Shard
    private var shared: BrokerShared { self.shard.shared }

    /// Adds the receiver to the peers that this tick's promise waits for.
    func awaitPeer(_ receiver: CrossShardBuffer.Receiver) {
        if receiver.kind == .allPeers {
            self.shard.peerPromises.hasRetained = true
        } else {
            self.shard.peerPromises.peers.insert(receiver.slot)
        }
    }

    /// Makes this tick's promise wait until all peers have the messages that were collected for them so far.
    ///
    /// - Returns: whether there are any peers.
    func awaitAllPeers() -> Bool {
        guard self.shared.peerCount.load(ordering: .relaxed) > 0 else { return false }
        self.shard.peerPromises.awaitsAllPeers = true
        return true
    }

    /// Returns this tick's promise, which resumes the connection's acknowledgements when it is fulfilled.
    func awaitPeers(for connection: Connection) -> PeerPromise {
        let promise: PeerPromise = self.awaitPeers()
        promise.messages += 1
        if promise.connections.last !== connection { promise.connections.append(connection) }
        return promise
    }

    func awaitPeers() -> PeerPromise {
        let promise = self.shard.peerPromises.promise ?? PeerPromise()
        self.shard.peerPromises.promise = promise
        self.shard.beginTick()
        return promise
    }

    /// Called at the end of a tick. Asks the link shard to report when the peers have the tick's messages.
    func request() {
        defer {
            if !self.shard.peerPromises.peers.isEmpty { self.shard.peerPromises.peers.removeAll(keepingCapacity: true) }
            self.shard.peerPromises.awaitsAllPeers = false
            self.shard.peerPromises.hasRetained = false
        }
        guard let promise = self.shard.peerPromises.promise.take() else { return }
        self.shard.peerPromises.lastNumber += 1
        let number = self.shard.peerPromises.lastNumber
        self.shard.peerPromises.open[number] = promise
        let peers = self.shard.peerPromises.awaitsAllPeers ? nil : self.shard.peerPromises.peers
        let hasRetained: Bool = self.shard.peerPromises.hasRetained
        let messages: Int = promise.messages
        guard self.shard.index != Shard.linkShard else {
            self.whenPeersHave(peers, messages: messages, hasRetained: hasRetained) { self.onPeersHave(number, $0) }
            return
        }
        self.shard.delivery.postCrossShardBuffers()
        let mailboxes = self.shared.mailboxes
        let index = self.shard.index
        mailboxes[Shard.linkShard].post(
            .command {
                $0.confirmations.whenPeersHave(peers, messages: messages, hasRetained: hasRetained) { outcome in
                    mailboxes[index].post(.command { $0.confirmations.onPeersHave(number, outcome) })
                }
            }
        )
    }

    private func onPeersHave(_ number: UInt64, _ outcome: PeerPromise.Outcome) {
        guard let promise = self.shard.peerPromises.open.removeValue(forKey: number) else { return }
        promise.outcome = outcome
        let connections = promise.connections
        promise.connections = []
        let afterwards = promise.afterwards
        promise.afterwards = []
        for connection in connections { connection.releaseAcknowledgements() }
        for body in afterwards { body(outcome == .safe) }
    }

    // MARK: On the link loop

    /// Stores the messages that this tick has forwarded to peers' persistent sessions. Returns false if there is no
    /// outbox.
    func storeForwarded() -> Bool {
        let backings: [any OutletBacking] = self.shard.peerPromises.peers.compactMap {
            self.shard.delivery.outlets[Int($0)]?.backing
        }
        for backing in backings { backing.storeUnconfirmed() }
        return !backings.isEmpty
    }

    /// Calls `done` when these peers have all QoS 1 and 2 messages that were collected for them. Messages for a peer
    /// that is absent or too slow are stored in its outbox instead, if there is one.
    ///
    /// - Parameters:
    ///   - peers: the required peers; nil for all.
    ///   - hasRetained: the other peers are awaited too, as `PeerQuorum` decides.
    private func whenPeersHave(
        _ peers: Set<PeerSlot>?,
        messages: Int,
        hasRetained: Bool,
        _ done: @escaping (PeerPromise.Outcome) -> Void
    ) {
        let receivers: Set<PeerSlot>? = hasRetained ? nil : peers
        let outlets =
            receivers.map { $0.compactMap { self.shard.delivery.outlets[Int($0)] } }
            ?? self.shard.delivery.outlets.compactMap { $0 }
        let wait = PeerWait(shard: self.shard, since: self.shard.eventLoop.now, messages: messages, done)
        for outlet in outlets {
            let isOptional: Bool = hasRetained && peers?.contains(outlet.slot) == false
            if outlet.isOverdue {
                if !isOptional { _ = wait.store(for: outlet) }
                let hasOtherCopy: Bool = isOptional && outlets.contains { !$0.isOverdue && self.storesRetained($0) }
                if !hasOtherCopy { wait.countUnconfirmed() }
                if !hasOtherCopy, isOptional { wait.quorum.isConfirmed = false }
            } else if outlet.isBehind {
                outlet.add(wait, isOptional: isOptional, isCopy: hasRetained && self.storesRetained(outlet))
                if outlet.responsiveness.isOnProbation(at: wait.since) { self.scheduleStallCheck() }
            } else if !outlet.isRedundant, outlet.isAbsent || outlet.isDiverted {
                let isStored: Bool = !isOptional && wait.store(for: outlet)
                if !isStored, outlet.finished < outlet.appended { wait.quorum.isConfirmed = false }
            }
        }
        // Another shard posts its messages before its request, so a peer may have confirmed them in between.
        if hasRetained, outlets.contains(where: { !$0.isBehind && $0.hasConfirmed && self.storesRetained($0) }) {
            wait.quorum.hasSecondCopy = true
        }
        wait.review()
    }

    /// Whether the peer's confirmation proves that a second node has a retained message.
    private func storesRetained(_ outlet: PeerOutlet) -> Bool {
        !outlet.isPromotedReplica && !outlet.isAbsent && !outlet.isDiverted
            && !self.shared.unlinkedPeers.contains(outlet.slot)
    }

    /// Schedules the next check for stalled peers. Failed checks are counted instead of measuring time, so that a stall
    /// of this node is not blamed on its peers.
    fileprivate func scheduleStallCheck() {
        guard !self.shard.peerPromises.isStallCheckScheduled else { return }
        self.shard.peerPromises.isStallCheckScheduled = true
        self.shard.eventLoop.assumeIsolated().scheduleTask(in: self.shared.configuration.peerStallCheckInterval) {
            [weak shard] in shard?.confirmations.checkStalls()
        }
    }

    private func checkStalls() {
        self.shard.peerPromises.isStallCheckScheduled = false
        for case let outlet? in self.shard.delivery.outlets where outlet.delaysSafeMessages {
            outlet.onFailedStallCheck()
            self.scheduleStallCheck()
        }
        for case let outlet? in self.shard.delivery.outlets
        where !outlet.waits.isEmpty && outlet.responsiveness.isOnProbation(at: self.shard.eventLoop.now) {
            self.checkTimeouts(of: outlet)
            self.scheduleStallCheck()
        }
    }

    /// Ends the waits that have timed out. Called every second.
    func releaseOverdueAcknowledgements() {
        let now = self.shard.eventLoop.now
        for case let outlet? in self.shard.delivery.outlets {
            if let until = outlet.awaitedUntil, until <= now {
                outlet.awaitedUntil = nil
                outlet.releaseAll()
            }
            self.checkTimeouts(of: outlet)
        }
    }

    /// How long a bypassed peer may stall before the outbox stops taking messages for its non-persistent sessions.
    private static let bypassGrace: TimeAmount = .minutes(1)

    private func checkTimeouts(of outlet: PeerOutlet) {
        self.shard.beginTick()
        let now: NIODeadline = self.shard.eventLoop.now
        let normal: TimeAmount = self.shared.configuration.peerWaitMax
        let writeDelay: TimeAmount = .milliseconds(Int64(self.shared.configuration.writeDelay.settingMilliseconds))
        let timeout: TimeAmount = outlet.responsiveness.timeout(normal: normal, writeDelay: writeDelay, now: now)
        let wasOnProbation: Bool = outlet.responsiveness.isOnProbation(at: now)
        if outlet.backing == nil || outlet.isAbsent || outlet.isPromotedReplica {
            outlet.responsiveness = PeerResponsiveness()
        } else {
            if let since: NIODeadline = outlet.waits.first?.wait.since, now - since >= timeout {
                outlet.responsiveness.onTimeout(sent: outlet.appended, waitingSince: since)
            }
            outlet.responsiveness.onCheck(sent: outlet.appended, confirmed: outlet.finished, normal: normal, now: now)
        }
        // A peer that is merely slow may apply backpressure, but publishers must not wait for a peer that has stopped.
        let stall: TimeAmount = outlet.responsiveness.stallTime(at: now)
        if outlet.isOverdue, stall >= timeout, self.shared.congestedPeers.contains(outlet.slot) {
            outlet.backing?.divert()
        }
        self.shared.stalledPeers.set(outlet.slot, outlet.isBypassed && stall >= Self.bypassGrace)
        let count: Int = outlet.releaseWaits(begunBy: outlet.isOverdue ? now : now - timeout)
        guard count > 0 else { return }
        self.shard.logger.log(
            level: wasOnProbation ? .debug : .warning,
            outlet.backing != nil
                ? "peer acknowledgement timed out; storing its messages in the outbox"
                : "peer acknowledgement timed out; messages were acknowledged to publishers but exist only on this node",
            metadata: ["peer": "\(outlet.name.nodeDisplayName)"]
        )
    }
}

/// The link shard's half of a `PeerPromise`: it collects the responses of the peers to one tick's messages.
final class PeerWait {
    /// One peer's part in a wait.
    struct Entry {
        let position: UInt64
        let wait: PeerWait
        var role: PeerQuorum.Role
        /// The peer stores retained messages, so its write provides their required second copy.
        let isCopy: Bool
    }

    fileprivate var quorum: PeerQuorum = PeerQuorum()
    fileprivate let since: NIODeadline
    /// The shard and the callback. Nil once the quorum has been reached.
    private var pending: (shard: Shard, done: (PeerPromise.Outcome) -> Void)?
    private var awaitsOutbox: Bool = false
    private var uncountedMessages: Int

    fileprivate init(shard: Shard, since: NIODeadline, messages: Int, _ done: @escaping (PeerPromise.Outcome) -> Void) {
        self.since = since
        self.uncountedMessages = messages
        self.pending = (shard, done)
    }

    /// Adds the wait's messages to `unconfirmedByPeers` once, however many peers time out.
    fileprivate func countUnconfirmed() {
        self.pending?.shard.statistics.unconfirmedByPeers += UInt64(exchange(&self.uncountedMessages, with: 0))
    }

    /// Waits for the outbox instead of the peer. Returns false if there is none.
    fileprivate func store(for outlet: PeerOutlet) -> Bool {
        guard let backing: any OutletBacking = outlet.backing else { return false }
        backing.storeUnconfirmed()
        self.awaitsOutbox = true
        return true
    }

    /// Completes the wait if the quorum is reached. If the outbox replaces a peer, the outcome follows its write.
    fileprivate func review() {
        if self.quorum.awaitsSpareCopies { self.pending?.shard.confirmations.scheduleStallCheck() }
        guard self.quorum.isReached, let (shard, done) = self.pending.take() else { return }
        let outcome: PeerPromise.Outcome = self.quorum.isConfirmed ? .safe : .unconfirmed
        guard self.awaitsOutbox else { return done(outcome) }
        if shard.shared.waitingPublishers.takeWriteRequest(after: &shard.pending.outboxWriteRequest) {
            shard.journal.skipWriteDelay()
        }
        let promise: StoragePromise = shard.journal.awaitStorage()
        promise.afterwards.append { done(promise.outcome == .stored && !promise.isPartial ? outcome : .failed) }
    }
}

@available(*, unavailable)
extension PeerWait: Sendable {}

extension PeerOutlet {
    private static let stallChecksMax: Int = 4

    /// Whether publishers can wait for the peer, and it has messages still to confirm.
    fileprivate var isBehind: Bool {
        (!self.isAbsent || self.awaitedUntil != nil) && !self.isDiverted && self.finished < self.appended
    }

    fileprivate var isOverdue: Bool { self.responsiveness.isOverdue && self.backing != nil && !self.isAbsent }

    private var isStalled: Bool { self.failedStallChecks >= Self.stallChecksMax }

    /// Whether publishers wait for this peer although they do not depend on it.
    fileprivate var delaysSafeMessages: Bool {
        self.waits.contains { $0.role == .optional && $0.wait.quorum.hasSecondCopy }
    }

    fileprivate func add(_ wait: PeerWait, isOptional: Bool, isCopy: Bool) {
        let role: PeerQuorum.Role = isOptional ? (self.isStalled ? .stalled : .optional) : .required
        wait.quorum.add(role)
        self.waits.append(PeerWait.Entry(position: self.appended, wait: wait, role: role, isCopy: isCopy))
    }

    fileprivate func onFailedStallCheck() {
        self.failedStallChecks += 1
        guard self.isStalled else { return }
        var affected: [PeerWait] = []
        for index in self.waits.indices where self.waits[index].role == .optional {
            self.waits[index].role = .stalled
            self.waits[index].wait.quorum.onStalled()
            affected.append(self.waits[index].wait)
        }
        for wait in affected { wait.review() }
    }

    /// The peer has confirmed, or will never get, the first `count` QoS 1 and 2 messages that were collected for it.
    package func onFinished(_ count: UInt64) {
        if count > self.finished {
            self.failedStallChecks = 0
            self.hasConfirmed = true
        }
        self.finished = count
        self.responsiveness.onConfirmed(through: count)
        self.backing?.onConfirmed(through: count)
        self.release(through: count, isConfirmed: true)
    }

    /// The peer has stored the retained messages among its first `count` messages, but cannot confirm them yet.
    package func onWritten(_ count: UInt64) {
        guard !self.isPromotedReplica else { return }
        for entry in self.waits.filter({ $0.position <= count && $0.isCopy && !$0.wait.quorum.hasSecondCopy }) {
            entry.wait.quorum.hasSecondCopy = true
            entry.wait.review()
        }
    }

    /// Ends all waits for the peer without its confirmation.
    func releaseAll() {
        self.responsiveness = PeerResponsiveness()
        self.failedStallChecks = 0
        self.hasConfirmed = false
        self.finished = self.appended
        self.release(through: self.appended, isConfirmed: false)
    }

    private func release(through count: UInt64, isConfirmed: Bool) {
        while let position = self.waits.first?.position, position <= count {
            self.releaseFirst(isConfirmed: isConfirmed)
        }
    }

    private func releaseFirst(isConfirmed: Bool) {
        let entry: PeerWait.Entry = self.waits.removeFirst()
        // A promoted replica may have taken over the outlet since the wait began.
        let isCopy: Bool = entry.isCopy && !self.isPromotedReplica
        let isSafe: Bool = isConfirmed || entry.role == .required && entry.wait.store(for: self)
        entry.wait.quorum.onResponse(of: entry.role, isConfirmed: isSafe, isCopy: isCopy && isConfirmed)
        entry.wait.review()
    }

    /// Whether the peer is a promoted replica, which does not count as a second node because it may run in this
    /// process.
    fileprivate var isPromotedReplica: Bool { self.name.isPromotedReplicaName }

    /// Ends the waits that began at or before `time` without the peer's confirmation.
    ///
    /// - Returns: how many of them depended on the peer.
    fileprivate func releaseWaits(begunBy time: NIODeadline) -> Int {
        var count = 0
        while let entry = self.waits.first, entry.wait.since <= time {
            if entry.wait.quorum.dependsOn(entry.role) {
                self.timedOutThrough = entry.position
                entry.wait.countUnconfirmed()
                count += 1
            }
            self.releaseFirst(isConfirmed: false)
        }
        return count
    }
}
