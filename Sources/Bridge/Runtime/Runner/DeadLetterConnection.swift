import LocalBroker
import Logging
import NIOCore
import Protocol

/// Moves messages into and out of a bridge's dead-letter queue. Owned by the bridge's event loop.
///
/// The queue is a second local session. It is opened only when needed, so that a takeover does not wait for it.
final class DeadLetterConnection {
    /// The range of the retry delay, which applies while the dead-letter session migrates to this shard, its next page
    /// is being read, or the disk or the outgoing queue is full. The delay grows while there is no progress.
    private static let pauses: ClosedRange<TimeAmount> = TimeAmount.milliseconds(20)...TimeAmount.seconds(1)

    private let name: String
    private let broker: Broker
    private let logger: Logger
    private let counters: BridgeCounters
    private var connection: (endpoint: BridgeEndpoint, link: BridgeSessionConnection)?
    private var timer: Scheduled<Void>?
    private var pause: TimeAmount = .zero
    /// The rejected messages that are still in flight on `outgoing`, oldest first.
    private var pending: [(ack: Ack, reason: String)] = []
    private var outgoing: LocalConnection?
    /// How many dead letters are still to be retried. It is `.max` until their number is known.
    private var retries: Int = 0

    init(name: String, broker: Broker, logger: Logger, counters: BridgeCounters) {
        self.counters = counters
        self.name = name
        self.broker = broker
        self.logger = logger
    }

    /// Switches to another connection to the outgoing queue. Pending rejections are dropped, because the new connection
    /// resends the messages in flight.
    func setOutgoing(_ connection: LocalConnection?) {
        self.outgoing = connection
        self.pending = []
    }

    func add(_ ack: Ack, reason: String) {
        self.pending.append((ack, reason))
        if self.timer == nil { self.proceed() }
    }

    /// Retries each message that is now in the dead-letter queue once, in the background.
    func retry() {
        self.retries = .max
        if self.timer == nil { self.proceed() }
    }

    func close() {
        self.timer.take()?.cancel()
        self.setOutgoing(nil)
        self.retries = 0
        self.connection.take()?.endpoint.close()
    }

    private func proceed() {
        self.timer = nil
        let before: (Int, Int) = (self.pending.count, self.retries)
        if self.connection?.endpoint.isClosed != false { self.open() }
        if let link: BridgeSessionConnection = self.connection?.link, let outgoing,
            let count: Int = link.deadLetterCount
        {
            self.retries = min(self.retries, count)
            if self.retries > 0 {
                self.retries -= link.retryDeadLetters(limit: self.retries, on: outgoing.link)
                if self.retries == 0 { self.logger.notice("the bridge's dead letters are in its queue again") }
            }
            let stored: Int = self.pending.prefix { link.addDeadLetter($0.ack, from: outgoing.link, reason: $0.reason) }
                .count
            self.pending.removeFirst(stored)
            self.counters.add(sent: 0, received: 0, rejected: stored)
        }
        if before != (self.pending.count, self.retries) { self.pause = .zero }
        guard !self.pending.isEmpty || self.retries > 0 else { return }
        self.pause = min(max(self.pause * 2, Self.pauses.lowerBound), Self.pauses.upperBound)
        self.timer = self.broker.bridgeEventLoop(for: self.name).assumeIsolated().scheduleTask(in: self.pause) {
            self.proceed()
        }
    }

    private func open() {
        let endpoint: BridgeEndpoint = BridgeEndpoint()
        // This fails only while the broker is stopping.
        guard let link = try? self.broker.connectDeadLetters(ofBridge: self.name, handler: endpoint) else { return }
        self.connection = (endpoint, link)
        // This packet can always be encoded.
        try? endpoint.send(.connect(LocalConnection.connect(name: self.name)), version: .v5)
    }
}

@available(*, unavailable)
extension DeadLetterConnection: Sendable {}
