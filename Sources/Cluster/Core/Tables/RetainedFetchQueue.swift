/// Decides which peer is asked for retained messages next. Peers are asked one at a time, so that each sends only what
/// the earlier ones lacked.
///
/// A value without I/O or clock. `RetainedFetcher` drives it, and identifies peers by their connections.
package struct RetainedFetchQueue: Sendable {
    private struct Fetch: Sendable {
        var emptyBuckets: Set<Int>
        var hasRecords: Bool = false
    }

    private var waiting: [UInt64] = []
    private var running: [UInt64: Fetch] = [:]

    package init() {}

    /// The buckets that were empty when a running transfer began. They hold only records that have just arrived, which
    /// need not be sent back.
    package var arrivingBuckets: Set<Int> { Set(self.running.values.filter(\.hasRecords).flatMap(\.emptyBuckets)) }

    package mutating func add(_ connection: UInt64) {
        self.waiting.append(connection)
    }

    /// Returns the request to send now, if any. An unresponsive peer does not delay the others.
    package mutating func next(
        isResponsive: (UInt64) -> Bool,
        ownDigests: () -> [UInt64]
    ) -> (connection: UInt64, digests: [UInt64])? {
        guard !self.waiting.isEmpty, !self.running.keys.contains(where: isResponsive) else { return nil }
        let (connection, digests) = (self.waiting.removeFirst(), ownDigests())
        self.running[connection] = Fetch(emptyBuckets: Set(digests.indices.filter { digests[$0] == 0 }))
        return (connection, digests)
    }

    package mutating func onRecords(from connection: UInt64, isLast: Bool) {
        if isLast { self.running[connection] = nil } else { self.running[connection]?.hasRecords = true }
    }

    package mutating func onClosed(_ connection: UInt64) {
        self.waiting.removeAll { $0 == connection }
        self.running[connection] = nil
    }
}
