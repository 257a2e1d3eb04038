import NIOCore

/// Confirms with a ping that retained QoS 0 messages have reached the remote broker. Unconfirmed messages are sent
/// again later.
struct RetainedConfirmation {
    /// One ping confirms all messages handled within this time.
    private static let delay: TimeAmount = .seconds(1)

    private(set) var deadline: NIODeadline = .distantFuture
    private var uncovered: Int = 0
    private var awaited: (ping: Int, count: Int)?

    /// The next retained QoS 0 message has been sent or rejected.
    mutating func onHandled(now: NIODeadline) {
        self.uncovered += 1
        if self.awaited == nil { self.deadline = min(self.deadline, now + Self.delay) }
    }

    mutating func pingIfDue(_ keepAlive: inout RemoteKeepAlive, _ effects: inout SpliceEffects) {
        guard effects.now >= self.deadline else { return }
        self.deadline = .distantFuture
        keepAlive.ping(&effects)
        self.awaited = (keepAlive.sentPings, exchange(&self.uncovered, with: 0))
    }

    mutating func onPingResponse(_ ping: Int, _ effects: inout SpliceEffects) {
        guard let awaited, awaited.ping == ping else { return }
        self.awaited = nil
        effects.notices.append(.retainedConfirmed(awaited.count))
        if self.uncovered > 0 { self.deadline = effects.now + Self.delay }
    }
}
