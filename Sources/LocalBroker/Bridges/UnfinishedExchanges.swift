import NIOCore
import Protocol

/// The outgoing QoS 2 messages of a bridge session that the remote broker may already have.
///
/// Storage does not record that a message was sent. After a restart or failover, every message in the queue's first
/// window is therefore treated as possibly sent.
package struct UnfinishedExchanges: Sendable {
    /// The messages' packet identifiers, oldest first. If the window extends into the queue's tail, the list also has
    /// identifiers that may not be in use.
    package var packetIDs: [UInt16] = []
    /// Sent messages may have been dropped or have expired, so the remote may still hold their identifiers.
    package var hasDropped: Bool = false
}

extension UnfinishedExchanges {
    init(of state: SessionState, window: Int, nowMilliseconds: UInt64) {
        self.init()
        let log: SessionQueue = state.queue
        var remaining: Int = window
        for entry in log.entries where entry.qos == .exactlyOnce && entry.state != .done && entry.packetID != 0 {
            if entry.state == .waiting {
                guard remaining > 0 else { break }
                if let ledger = state.ledger, ledger.isRestored, !ledger.mayHaveSent(entry.packetID) { continue }
                var expiry: UInt32?
                log.withRecord(of: entry) {
                    expiry = MessageRecord.read($0)?.remainingExpiry(nowMilliseconds: nowMilliseconds)
                }
                guard expiry != 0 else {
                    self.hasDropped = true
                    continue
                }
            }
            if entry.state != .awaitingComplete { remaining -= 1 }
            self.packetIDs.append(entry.packetID)
        }
        if remaining > 0, log.tail.count > 0 { self.addTail(of: log, window: window) }
    }

    /// Adds the packet identifiers that the first messages of the tail may have. Identifiers are consecutive, except
    /// that a failover skips some. Counting from both ends of the tail covers one such gap.
    private mutating func addTail(of log: SessionQueue, window: Int) {
        let cycle: Int = Int(UInt16.max)
        // The most entries that `SessionQueue` has in flight, including finished ones.
        let count: Int = min(log.tail.count, max(1_024, 2 * window))
        let fromHead: Int? = log.entries.last.map { Int($0.packetID) } ?? log.tail.firstPacketID.map { Int($0) - 1 }
        let fromEnd: Int = Int(log.lastPacketID) + cycle - log.tail.count % cycle
        for previous in [fromHead, fromEnd].compactMap({ $0 }) {
            for offset in 0..<count { self.packetIDs.append(UInt16((previous + offset) % cycle + 1)) }
        }
    }
}

extension BridgeSessionConnection {
    /// Assumes the largest window, because an earlier connection may have had another MQTT version, or other settings on
    /// either side.
    package func unfinishedExchanges() -> UnfinishedExchanges {
        guard let session, let queue else {
            return UnfinishedExchanges()
        }
        self.shard.beginTick()
        var exchanges: UnfinishedExchanges = UnfinishedExchanges(
            of: session.state,
            window: Self.windowMax,
            nowMilliseconds: self.shard.nowMilliseconds
        )
        // A full disk can store the deletion of a dropped message without its `OwedReleases` entry.
        if queue.mayHaveShrunk(to: session.state.queue.byteCount) { exchanges.hasDropped = true }
        return exchanges
    }
}
