package import NIOCore
import Synchronization

/// Whether a publisher on this node or on a peer is limited by the time that its acknowledgements take. While one is,
/// the node does not postpone writes for which acknowledgements wait. Safe on any thread.
final class WaitingPublishers: Sendable {
    /// How long a publisher counts as waiting after a call of `report`.
    static let leaseTime: TimeAmount = .milliseconds(200)

    /// When the latest report stops applying, in nanoseconds of the event loops' clock.
    private let leaseEnd = Atomic<UInt64>(0)
    /// Like `leaseEnd`, but only for this node's own clients. Only these are reported to peers.
    private let localLeaseEnd = Atomic<UInt64>(0)
    /// Counts the requests for peers to skip their write delay once. Unlike a report, a request has no duration.
    private let writeRequests: Atomic<UInt64> = Atomic(0)

    func requestWrite() { self.writeRequests.wrappingAdd(1, ordering: .relaxed) }

    /// Whether `requestWrite` has been called since the request count was `seen`. Updates `seen` to the current count.
    func takeWriteRequest(after seen: inout UInt64) -> Bool {
        let last = self.writeRequests.load(ordering: .relaxed)
        return exchange(&seen, with: last) != last
    }

    func isAny(now: NIODeadline) -> Bool { now.uptimeNanoseconds < self.leaseEnd.load(ordering: .relaxed) }

    func report(isLocal: Bool, now: NIODeadline) {
        let end: UInt64 = (now + Self.leaseTime).uptimeNanoseconds
        self.leaseEnd.max(end, ordering: .relaxed)
        if isLocal { self.localLeaseEnd.max(end, ordering: .relaxed) }
    }

    /// Whether a local publisher's report still applies and ends later than `announced`. Advances `announced` to the
    /// end of the latest local report.
    func takeLocalReport(after announced: inout NIODeadline, now: NIODeadline) -> Bool {
        let end: NIODeadline = .uptimeNanoseconds(self.localLeaseEnd.load(ordering: .relaxed))
        guard end > announced else { return false }
        announced = end
        return end > now
    }
}

extension Broker {
    /// Whether a peer must be told about a waiting publisher. Advances `announced`.
    package func hasNewWaitingPublisher(after announced: inout NIODeadline, now: NIODeadline) -> Bool {
        self.shared.waitingPublishers.takeLocalReport(after: &announced, now: now)
    }

    /// Whether a peer must be asked to write the next messages without its write delay. Advances `announced`.
    package func hasNewWriteRequest(after announced: inout UInt64) -> Bool {
        self.shared.waitingPublishers.takeWriteRequest(after: &announced)
    }

    /// Records that a peer has asked for its next messages to skip the write delay. Must be called on the link loop.
    package func noteWriteRequestOfPeer() { self.linkShard.pending.hasPeerWriteRequest = true }

    package func noteWaitingPublisherAtPeer(now: NIODeadline) {
        self.shared.waitingPublishers.report(isLocal: false, now: now)
    }
}
