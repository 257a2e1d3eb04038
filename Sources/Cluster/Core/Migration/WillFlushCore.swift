/// Tracks requests that ask peers to confirm everything sent to them so far, including a will.
///
/// A peer drops the will if it hears of the client's next connection before the will arrives. If a request times out,
/// the will may therefore be dropped, but it is never delivered out of order.
package struct WillFlushCore: Sendable {
    private var lastNumber: UInt64 = 0
    /// The peers that each unfinished request is waiting for.
    private var awaited: [UInt64: Set<String>] = [:]
    /// Peers that have missed a deadline. They are not waited for until they respond again.
    private var overdue: Set<String> = []

    package init() {}

    /// Starts a request, which the caller sends to all of `peers`.
    package mutating func begin(peers: Set<String>) -> (number: UInt64, mustWait: Bool) {
        self.lastNumber += 1
        let responsive: Set<String> = peers.subtracting(self.overdue)
        if !responsive.isEmpty { self.awaited[self.lastNumber] = responsive }
        return (self.lastNumber, !responsive.isEmpty)
    }

    /// - Returns: whether this response completes the request.
    package mutating func onFlushed(_ number: UInt64, at peer: String) -> Bool {
        self.overdue.remove(peer)
        guard self.awaited[number]?.remove(peer) != nil, self.awaited[number]?.isEmpty == true else { return false }
        self.awaited[number] = nil
        return true
    }

    package mutating func onTimeout(_ number: UInt64) {
        if let peers = self.awaited.removeValue(forKey: number) { self.overdue.formUnion(peers) }
    }

    /// - Returns: the requests that were waiting only for this peer.
    package mutating func onPeerAbsent(_ peer: String) -> [UInt64] {
        self.overdue.remove(peer)
        let numbers: [UInt64] = self.awaited.keys.sorted()
        return numbers.filter { self.onFlushed($0, at: peer) }
    }
}
