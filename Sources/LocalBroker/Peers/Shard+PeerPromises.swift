import Logging
import NIOCore
import Support
import Synchronization

/// The answers of one tick wait for this: that peers have the messages which the tick has sent them.
///
/// Owned by the shard's event loop.
final class PeerPromise {
    fileprivate(set) var isOpen = true
    fileprivate var connections: [Connection] = []
    /// Called with whether the peers have the messages; false if they were given up.
    var afterwards: [(_ isConfirmed: Bool) -> Void] = []
}

@available(*, unavailable)
extension PeerPromise: Sendable {}

/// The peers that this tick's answers wait for, and the promises of earlier ticks that are still open.
struct PeerPromises {
    fileprivate var promise: PeerPromise?
    fileprivate var peers: Set<PeerSlot> = []
    fileprivate var areAllMeant = false
    fileprivate var hasRetained: Bool = false
    /// Used on the link shard only.
    fileprivate var isStallCheckScheduled: Bool = false
    fileprivate var open: [UInt64: PeerPromise] = [:]
    fileprivate var lastNumber: UInt64 = 0
}

/// A publisher is told that its message is safe only when every node that must not lose it has it: nodes with a
/// persistent session that gets it, and all responsive nodes, but at least one, if it is retained.
extension Shard {
    /// The current message's acknowledgement waits until this peer has the message.
    func awaitPeer(_ receiver: Outbox.Receiver) {
        if receiver.kind == .allPeers {
            self.peerPromises.hasRetained = true
        } else {
            self.peerPromises.peers.insert(receiver.slot)
        }
    }

    /// Has an answer wait until all peers have the messages that were collected for them so far.
    ///
    /// - Returns: whether there are any peers.
    func awaitAllPeers() -> Bool {
        guard self.shared.peerCount.load(ordering: .relaxed) > 0 else { return false }
        self.peerPromises.areAllMeant = true
        return true
    }

    /// The promise that the connection's next answer waits for.
    func awaitPeers(for connection: Connection) -> PeerPromise {
        let promise = self.peerPromises.promise ?? PeerPromise()
        self.peerPromises.promise = promise
        if promise.connections.last !== connection { promise.connections.append(connection) }
        self.beginTick()
        return promise
    }

    /// Asks the link loop to say when the peers have this tick's messages.
    func requestPeerPromise() {
        defer {
            if !self.peerPromises.peers.isEmpty { self.peerPromises.peers.removeAll(keepingCapacity: true) }
            self.peerPromises.areAllMeant = false
            self.peerPromises.hasRetained = false
        }
        guard let promise = self.peerPromises.promise.take() else { return }
        self.peerPromises.lastNumber += 1
        let number = self.peerPromises.lastNumber
        self.peerPromises.open[number] = promise
        let peers = self.peerPromises.areAllMeant ? nil : self.peerPromises.peers
        let hasRetained: Bool = self.peerPromises.hasRetained
        guard self.index != Self.linkShard else {
            self.whenPeersHave(peers, hasRetained: hasRetained) { self.onPeersHave(number, isConfirmed: $0) }
            return
        }
        self.delivery.postOutboxes()
        let mailboxes = self.shared.mailboxes
        let index = self.index
        mailboxes[Self.linkShard].post(
            .command {
                $0.whenPeersHave(peers, hasRetained: hasRetained) { isConfirmed in
                    mailboxes[index].post(.command { $0.onPeersHave(number, isConfirmed: isConfirmed) })
                }
            }
        )
    }

    private func onPeersHave(_ number: UInt64, isConfirmed: Bool) {
        guard let promise = self.peerPromises.open.removeValue(forKey: number) else { return }
        promise.isOpen = false
        let connections = promise.connections
        promise.connections = []
        let afterwards = promise.afterwards
        promise.afterwards = []
        for connection in connections { connection.releaseAnswers() }
        for body in afterwards { body(isConfirmed) }
    }

    // MARK: On the link loop

    /// Calls `done` when these peers have all QoS 1 and 2 messages that were collected for them, but after a bounded
    /// time in any case.
    ///
    /// - Parameters:
    ///   - peers: nil for all.
    ///   - hasRetained: the other peers are awaited too, as `PeerQuorum` decides.
    ///   - done: called with whether they have them. Nobody waits for a peer that is away, and then it is false.
    private func whenPeersHave(
        _ peers: Set<PeerSlot>?,
        hasRetained: Bool,
        _ done: @escaping (_ isConfirmed: Bool) -> Void
    ) {
        let receivers: Set<PeerSlot>? = hasRetained ? nil : peers
        let outlets =
            receivers.map { $0.compactMap { self.delivery.outlets[Int($0)] } }
            ?? self.delivery.outlets.compactMap { $0 }
        let behind = outlets.filter(\.isBehind)
        let isSomebodyAway = outlets.contains { !$0.isBehind && !$0.isRedundant && $0.finished < $0.appended }
        guard !behind.isEmpty else { return done(!isSomebodyAway) }
        let wait = PeerWait(
            shard: self,
            deadline: self.eventLoop.now + self.shared.configuration.peerWaitMax,
            done
        )
        wait.quorum.isConfirmed = !isSomebodyAway
        for outlet in behind {
            let isOptional: Bool = hasRetained && peers?.contains(outlet.slot) == false
            outlet.add(wait, isOptional: isOptional, isCopy: hasRetained && self.storesRetained(outlet))
        }
        // Another shard posts its messages before its request, so a peer may have confirmed them in between.
        if hasRetained, outlets.contains(where: { !$0.isBehind && $0.hasConfirmed && self.storesRetained($0) }) {
            wait.quorum.hasSecondCopy = true
            wait.review()
        }
    }

    /// Whether the peer's confirmation proves that a second node has a retained message.
    private func storesRetained(_ outlet: PeerOutlet) -> Bool {
        !outlet.isPromotedReplica && !outlet.isAway && !self.shared.unlinkedPeers.contains(outlet.slot)
    }

    /// Checks are counted instead of measuring time, so that a stall of this node is not blamed on its peers.
    fileprivate func scheduleStallCheck() {
        guard !self.peerPromises.isStallCheckScheduled else { return }
        self.peerPromises.isStallCheckScheduled = true
        self.eventLoop.assumeIsolated().scheduleTask(in: self.shared.configuration.peerStallCheckInterval) {
            [weak self] in
            guard let self else { return }
            self.peerPromises.isStallCheckScheduled = false
            for case let outlet? in self.delivery.outlets where outlet.delaysSafeMessages {
                outlet.onFailedStallCheck()
                self.scheduleStallCheck()
            }
        }
    }

    /// Releases answers that have waited too long.
    func releaseOverdueAnswers() {
        let now = self.eventLoop.now
        for case let outlet? in self.delivery.outlets {
            if let until = outlet.awaitedUntil, until <= now {
                outlet.awaitedUntil = nil
                outlet.releaseAll()
            }
            let count = outlet.releaseOverdue(now)
            guard count > 0 else { continue }
            self.statistics.unconfirmedByPeers += UInt64(count)
            self.logger.warning(
                "peer acknowledgement timed out; messages were acknowledged to publishers but exist only on this node",
                metadata: ["peer": "\(outlet.name.nodeDisplayName)"]
            )
        }
    }
}

/// A wait for some peers.
final class PeerWait {
    /// One peer's part in a wait.
    struct Entry {
        let position: UInt64
        let wait: PeerWait
        var role: PeerQuorum.Role
        /// The peer counts as a second node for retained messages.
        let isCopy: Bool
    }

    fileprivate var quorum: PeerQuorum = PeerQuorum()
    fileprivate let deadline: NIODeadline
    /// Both are released when the quorum is reached.
    private var pending: (shard: Shard, done: (Bool) -> Void)?

    fileprivate init(shard: Shard, deadline: NIODeadline, _ done: @escaping (Bool) -> Void) {
        self.deadline = deadline
        self.pending = (shard, done)
    }

    fileprivate func review() {
        if self.quorum.isReached {
            self.pending.take()?.done(self.quorum.isConfirmed)
        } else if self.quorum.awaitsSpareCopies {
            self.pending?.shard.scheduleStallCheck()
        }
    }
}

@available(*, unavailable)
extension PeerWait: Sendable {}

extension PeerOutlet {
    private static let stallChecksMax: Int = 4

    fileprivate var isBehind: Bool { (!self.isAway || self.awaitedUntil != nil) && self.finished < self.appended }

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

    /// The peer has the first `count` of the QoS 1 and 2 messages that were collected for it, or will never get them.
    package func onFinished(_ count: UInt64) {
        if count > self.finished {
            self.failedStallChecks = 0
            self.hasConfirmed = true
        }
        self.finished = count
        self.release(through: count, isConfirmed: true)
    }

    /// The peer has stored the retained messages among the first `count`, but cannot confirm them yet.
    package func onWritten(_ count: UInt64) {
        guard !self.isPromotedReplica else { return }
        for entry in self.waits.filter({ $0.position <= count && $0.isCopy && !$0.wait.quorum.hasSecondCopy }) {
            entry.wait.quorum.hasSecondCopy = true
            entry.wait.review()
        }
    }

    /// Gives up all waits for the peer.
    func releaseAll() {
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
        entry.wait.quorum.onResponse(of: entry.role, isConfirmed: isConfirmed, isCopy: isCopy)
        entry.wait.review()
    }

    /// A promoted replica is not a second node, because it may run in this process.
    fileprivate var isPromotedReplica: Bool {
        self.name.utf8.contains(UInt8(ascii: "~")) && self.name.nodeDisplayName != self.name
    }

    /// - Returns: how many waits were given up that depended on the peer.
    fileprivate func releaseOverdue(_ now: NIODeadline) -> Int {
        var count = 0
        while let entry = self.waits.first, entry.wait.deadline <= now {
            if entry.wait.quorum.dependsOn(entry.role) {
                self.timedOutThrough = entry.position
                count += 1
            }
            self.releaseFirst(isConfirmed: false)
        }
        return count
    }
}
