import NIOCore

/// Limits how fast one client may send. Exists only if a rate is set. Owned by the connection's event loop.
final class ClientRate {
    private var messages: TokenBucket?
    private var bytes: TokenBucket?

    /// Nil if no rate is set.
    init?(_ configuration: BrokerConfiguration, now: NIODeadline) {
        guard configuration.clientMessageRate != nil || configuration.clientByteRate != nil else { return nil }
        self.messages = configuration.clientMessageRate.map { TokenBucket($0, now: now) }
        self.bytes = configuration.clientByteRate.map { TokenBucket($0, now: now) }
    }

    /// Counts the messages and bytes of a read.
    ///
    /// - Returns: how long to pause reading from the client; zero for no pause.
    func spend(messages messageCount: Int, bytes byteCount: Int, now: NIODeadline) -> TimeAmount {
        self.messages?.spend(messageCount, now: now)
        self.bytes?.spend(byteCount, now: now)
        return max(self.messages?.delay(now: now) ?? .zero, self.bytes?.delay(now: now) ?? .zero)
    }
}

@available(*, unavailable)
extension ClientRate: Sendable {}
