import NIOCore

/// The promises whose messages did not fit on the disk, and whose publishers wait for the subscribers instead. See
/// `UnstoredDelivery`.
///
/// Owned by the shard's event loop.
final class SubscriberWaits {
    /// After this time, the messages count as not stored, like any others that wait for disk space.
    private static let timeout: TimeAmount = .seconds(10)

    /// By the number of their ticket.
    private var promises: [UInt64: StoragePromise] = [:]

    /// Call it with the first report of the promise's ticket, before the promise is fulfilled.
    func begin(_ promise: StoragePromise, _ ticket: StorageWriter.Ticket, isStored: Bool, on shard: Shard) {
        guard isStored, ticket.postponed == .ownMessages else {
            promise.subscribers = .notAwaited
            return
        }
        self.promises[ticket.number] = promise
        shard.eventLoop.assumeIsolated().scheduleTask(in: Self.timeout) {
            guard self.promises[ticket.number] != nil else { return }
            shard.beginTick()
            self.end(ticket.number, isDelivered: false)
        }
    }

    /// Ends the wait for a ticket, if there is one.
    ///
    /// - Parameter isDelivered: each of its messages has been acknowledged or stored.
    func end(_ ticket: UInt64, isDelivered: Bool) {
        guard let promise: StoragePromise = self.promises.removeValue(forKey: ticket) else { return }
        promise.subscribers = isDelivered ? .done : .notAwaited
        promise.releaseConnections()
    }
}

@available(*, unavailable)
extension SubscriberWaits: Sendable {}
