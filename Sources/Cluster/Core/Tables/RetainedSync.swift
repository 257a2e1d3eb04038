/// Decides when to ask a peer for retained messages that this node may lack, and which of them the peer then sends.
///
/// Retained messages reach every node as they are published, but a node that was absent has missed some. It detects
/// this by comparing digests. A peer's heartbeat carries the XOR of the digests of its 256 buckets. If that differs
/// from this node's, this node sends its own 256 digests, and the peer returns the buckets that differ.
///
/// If the digest in the first heartbeat of a connection differs, a request is sent at once. Later requests wait for
/// `mismatchLimit` mismatches, and that number doubles with each request. `RetainedFetchQueue` asks one peer at a time.
///
/// Every retained message carries a stamp, and the highest stamp wins, so it does no harm to send a message needlessly
/// or twice. Each of the two nodes requests messages independently of the other.
package struct RetainedSync: Hashable, Sendable {
    /// How many consecutive heartbeats must differ before this node sends a request. A message in flight also makes the
    /// digests differ briefly.
    package static let mismatchLimit = 3
    private static let mismatchLimitMax = 60

    private var isFirst = true
    private var differing = 0
    private var currentLimit = Self.mismatchLimit
    private var isWaiting = false

    package init() {}

    /// Whether the digests were compared on this connection, and everything requested has arrived.
    package var isSettled: Bool { !self.isFirst && !self.isWaiting }

    /// A heartbeat has arrived from the peer.
    ///
    /// - Parameter isSending: this node is sending the peer retained messages. The digests differ until that ends, and
    ///   a request would only fetch the same messages back.
    /// - Returns: whether to request the buckets that differ.
    package mutating func onHeartbeat(peerDigest: UInt64, ownDigest: UInt64, isSending: Bool = false) -> Bool {
        let isFirst = self.isFirst
        self.isFirst = false
        guard peerDigest != ownDigest else {
            self.differing = 0
            self.currentLimit = Self.mismatchLimit
            return false
        }
        guard isFirst || !isSending else { return false }
        self.differing += 1
        guard !self.isWaiting, isFirst || self.differing >= self.currentLimit else { return false }
        // Under steady publishing the digests may never be equal at the same moment, so ask less and less often.
        if !isFirst { self.currentLimit = min(self.currentLimit * 2, Self.mismatchLimitMax) }
        self.differing = 0
        self.isWaiting = true
        return true
    }

    /// The last frame of a response has arrived.
    package mutating func onLastRecords() {
        self.isWaiting = false
    }

    /// The connection has ended, and with it any response in flight. The next connection begins with a comparison.
    package mutating func onDisconnected() {
        self = RetainedSync()
    }

    /// The buckets in which the peer that sent `theirs` may lack something.
    package static func differingBuckets(own: [UInt64], theirs: [UInt64]) -> [Int] {
        zip(own, theirs).enumerated().filter { $0.element.0 != $0.element.1 }.map(\.offset)
    }
}
