package import DunlinClusterCore
package import LocalBroker
package import NIOCore

/// The broker's interface to the links. Everything is called on the link loop.
///
/// The links use `PeerOutlet`, from which they take messages, but never the broker itself. `ClusterHost` implements
/// this protocol with the real broker, and tests have their own implementations.
package protocol LinkHost: AnyObject {
    // MARK: Peers

    /// A member has been discovered. Messages for it are collected from now on.
    func attach(peer name: String) -> PeerOutlet

    /// The member is permanently gone. Its routes are removed, and no more messages are collected for it.
    func detach(_ peer: PeerOutlet)

    /// The member has become absent, or has returned. While it is absent, QoS 1 and 2 messages are collected for its
    /// persistent sessions, and publishers do not wait for it to acknowledge them.
    func setAbsent(_ peer: PeerOutlet, _ isAbsent: Bool)

    /// Sets whether there is a link to the peer. Before the first call it counts as linked.
    func setLinked(_ peer: PeerOutlet, _ isLinked: Bool)

    /// Sets whether to apply backpressure to the QoS 1 and 2 publishers for this peer.
    func setCongested(_ peer: PeerOutlet, _ isCongested: Bool)

    /// The filters of this node's slow and full subscribers.
    var pressuredFilters: [PressuredFilter] { get }
    func setPressure(_ filters: [PressuredFilter], of peer: PeerOutlet)

    /// The next completed QoS 2 deliveries to share groups that must be announced. Advances `serial`.
    func completedJobs(after serial: inout UInt64, countMax: Int) -> [UInt64]
    func noteCompletedJobs(_ jobs: [UInt64])

    /// Whether a peer must be told that a publisher here waits for its acknowledgements. Advances `announced`.
    func hasNewWaitingPublisher(after announced: inout NIODeadline, now: NIODeadline) -> Bool
    func noteWaitingPublisher(now: NIODeadline)

    /// Whether a peer must be asked to write the next messages without its write delay. Advances `announced`.
    func hasNewWriteRequest(after announced: inout UInt64) -> Bool
    func noteWriteRequest()

    /// The next digests of verified passwords to announce. Advances `serial`.
    func verifiedPasswords(after serial: inout UInt64, countMax: Int) -> [UInt128]
    func noteVerifiedPasswords(_ digests: [UInt128])

    func applyRoutes(_ changes: [TableChange], of peer: PeerOutlet)
    func replaceRoutes(_ all: [TableChange], of peer: PeerOutlet)

    /// Calls `done` when the routes of persistent sessions would survive a restart, if this node stores them.
    func whenRoutesAreStored(_ done: @escaping () -> Void)

    /// Delivers messages from the peer to this node's own clients. They go to no other node: a publish crosses one link
    /// at most.
    ///
    /// - Parameters:
    ///   - routed: the batch's receivers, if it was matched in advance.
    ///   - position: the position in the peer's stream after this batch; nil for QoS 0. It is never stored before the
    ///     messages that must be stored.
    ///   - stored: called once the QoS 1 and 2 messages are stored, but only if this method returns false.
    /// - Returns: true if none of these messages is still waiting to be stored.
    func publish(
        _ batch: RecordBatch,
        from peer: PeerOutlet,
        routed: RoutedBatch?,
        position: PeerPosition?,
        stored: @escaping () -> Void
    ) -> Bool

    /// Reassigns share group messages to other group members. The peer that they were queued for has not acknowledged
    /// them, and its routes have been removed.
    ///
    /// - Parameter records: the message records, each preceded by its length.
    func redispatch(_ records: ByteBuffer)

    /// A member's process is proven dead.
    func confirmDead(name: String, epoch: UInt64)

    // MARK: Client connections

    /// The connections that this node has learned of after `serial`; nil if there are none.
    func connections(after serial: UInt64, countMax: Int, selection: ConnectionSelection) -> ConnectionPage?

    /// Records connections that a peer has announced. They supersede their clients' earlier wills.
    func noteConnections(_ connections: [AcceptedConnection], source: ConnectionPosition)

    // MARK: Retained messages

    var retainedCount: Int { get }

    /// The digest of each bucket of retained messages.
    func retainedDigests() -> [UInt64]

    /// The retained messages of some buckets, tombstones included.
    func retained(inBuckets buckets: [Int]) -> any RetainedSource

    /// Stores retained messages that this node may lack. Subscribers do not get them.
    func applyRetained(_ batch: RecordBatch, from peer: String)

    /// Calls `done` when the retained messages received so far are in this node's own storage. `done` is not called if
    /// the write fails, or if the node has no replicas.
    ///
    /// - Parameter done: may be released on another thread, so it must not retain objects of the link loop.
    func whenWrittenLocally(_ done: @escaping () -> Void)

    // MARK: Time

    /// The node's clocks.
    var clocks: LinkClocks { get }
}

extension LinkHost {
    package func whenRoutesAreStored(_ done: @escaping () -> Void) { done() }
}

/// Retained messages for a peer, which are read as fast as the link sends them.
package protocol RetainedSource: AnyObject {
    /// The next messages, about `bytesMax` bytes in all, without those longer than `recordBytesMax`. Do not call it
    /// after the last part.
    func next(bytesMax: Int, recordBytesMax: Int) -> RetainedPart
}

package struct RetainedPart: Sendable {
    package var count: Int
    package var records: ByteBuffer
    package var isLast: Bool
}
