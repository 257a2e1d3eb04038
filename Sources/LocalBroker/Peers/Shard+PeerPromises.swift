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
    fileprivate var open: [UInt64: PeerPromise] = [:]
    fileprivate var lastNumber: UInt64 = 0
}

/// A publisher is told that its message is safe only when every node that must not lose it has it: nodes with a
/// persistent session that gets it, and all nodes if it is retained.
extension Shard {
    /// The current message's acknowledgement waits until this peer has the message.
    func awaitPeer(_ receiver: Outbox.Receiver) {
        if receiver.kind == .allPeers {
            self.peerPromises.areAllMeant = true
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
            self.peerPromises.peers.removeAll(keepingCapacity: true)
            self.peerPromises.areAllMeant = false
        }
        guard let promise = self.peerPromises.promise.take() else { return }
        self.peerPromises.lastNumber += 1
        let number = self.peerPromises.lastNumber
        self.peerPromises.open[number] = promise
        let peers = self.peerPromises.areAllMeant ? nil : self.peerPromises.peers
        guard self.index != Self.linkShard else {
            self.whenPeersHave(peers) { self.onPeersHave(number, isConfirmed: $0) }
            return
        }
        self.delivery.postOutboxes()
        let mailboxes = self.shared.mailboxes
        let index = self.index
        mailboxes[Self.linkShard].post(
            .command {
                $0.whenPeersHave(peers) { isConfirmed in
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
    ///   - done: called with whether they have them. Nobody waits for a peer that is away, and then it is false.
    private func whenPeersHave(_ peers: Set<PeerSlot>?, _ done: @escaping (_ isConfirmed: Bool) -> Void) {
        let outlets =
            peers.map { $0.compactMap { self.delivery.outlets[Int($0)] } } ?? self.delivery.outlets.compactMap { $0 }
        let behind = outlets.filter(\.isBehind)
        let isSomebodyAway = outlets.contains { !$0.isBehind && !$0.isRedundant && $0.finished < $0.appended }
        guard !behind.isEmpty else { return done(!isSomebodyAway) }
        let wait = PeerWait(
            count: behind.count,
            deadline: self.eventLoop.now + self.shared.configuration.peerWaitMax,
            done
        )
        wait.isConfirmed = !isSomebodyAway
        for outlet in behind { outlet.add(wait) }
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
    fileprivate var count: Int
    fileprivate let deadline: NIODeadline
    /// All peers that have answered so far have the messages.
    fileprivate var isConfirmed = true
    private let done: (Bool) -> Void

    fileprivate init(count: Int, deadline: NIODeadline, _ done: @escaping (Bool) -> Void) {
        self.count = count
        self.deadline = deadline
        self.done = done
    }

    fileprivate func onOne(isConfirmed: Bool) {
        self.count -= 1
        self.isConfirmed = self.isConfirmed && isConfirmed
        if self.count == 0 { self.done(self.isConfirmed) }
    }
}

@available(*, unavailable)
extension PeerWait: Sendable {}

extension PeerOutlet {
    fileprivate var isBehind: Bool { (!self.isAway || self.awaitedUntil != nil) && self.finished < self.appended }

    fileprivate func add(_ wait: PeerWait) {
        self.waits.append((self.appended, wait))
    }

    /// The peer has the first `count` of the QoS 1 and 2 messages that were collected for it, or will never get them.
    package func onFinished(_ count: UInt64) {
        self.finished = count
        self.release(through: count, isConfirmed: true)
    }

    /// Gives up all waits for the peer.
    func releaseAll() {
        self.finished = self.appended
        self.release(through: self.appended, isConfirmed: false)
    }

    private func release(through count: UInt64, isConfirmed: Bool) {
        while let (position, wait) = self.waits.first, position <= count {
            self.waits.removeFirst()
            wait.onOne(isConfirmed: isConfirmed)
        }
    }

    /// - Returns: how many waits were given up.
    fileprivate func releaseOverdue(_ now: NIODeadline) -> Int {
        var count = 0
        while let (position, wait) = self.waits.first, wait.deadline <= now {
            self.timedOutThrough = position
            self.waits.removeFirst()
            wait.onOne(isConfirmed: false)
            count += 1
        }
        return count
    }
}
