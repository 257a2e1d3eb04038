import NIOCore
import Protocol
import Support

/// Sends pings, and detects a remote broker that has stopped responding or reading.
struct RemoteKeepAlive {
    /// The keep-alive interval; nil if keep-alive is off.
    private let interval: TimeAmount?
    private let timeout: TimeAmount
    private var lastSent: NIODeadline
    private(set) var lastReceived: NIODeadline
    /// When the current wait began or last made progress; nil if nothing is awaited.
    private var waitingSince: NIODeadline?
    private var outputEnd: Int64 = 0
    /// The position in the output after the oldest unanswered ping.
    private var pingEnd: Int64 = 0
    /// Messages have taken the place of a ping, and nothing has arrived since.
    private var awaitsAcknowledgement: Bool = false
    private(set) var sentPings: Int = 0
    private(set) var acknowledgedPings: Int = 0

    init(plan: BridgePlan, setup: SpliceSetup, timeoutMultiplier: Int, now: NIODeadline) {
        // [MQTT-3.2.2-21]
        let seconds: Int =
            setup.remote.properties.serverKeepAlive.map { Int($0) } ?? plan.configuration.keepAlive.settingSeconds
        self.interval = seconds > 0 ? .seconds(Int64(seconds)) : nil
        self.timeout =
            (self.interval ?? plan.configuration.acknowledgementTimeout.settingTime) * timeoutMultiplier
        self.lastSent = now
        self.lastReceived = now
    }

    var deadline: NIODeadline { min(self.nextPing, self.expiry) }
    var expiry: NIODeadline { self.waitingSince.map { $0 + self.timeout } ?? .distantFuture }

    private var awaitsResponse: Bool { self.sentPings > self.acknowledgedPings || self.awaitsAcknowledgement }

    /// When the next ping is due. A lack of traffic in either direction causes a ping, because a bridge that only sends
    /// QoS 0 must notice a dead link too.
    var nextPing: NIODeadline {
        guard let interval = self.interval else { return .distantFuture }
        return (self.awaitsResponse ? self.lastSent : min(self.lastSent, self.lastReceived)) + interval
    }

    mutating func onReceived(now: NIODeadline) {
        (self.lastReceived, self.awaitsAcknowledgement) = (now, false)
        self.resetTimeout()
    }

    mutating func onPingResponse() {
        if self.sentPings > self.acknowledgedPings { self.acknowledgedPings += 1 }
    }

    /// Restarts the timeout when output makes progress. Bytes that follow an unanswered ping do not count, because the
    /// kernel also accepts them on a dead link.
    mutating func onWritten(from position: Int64) {
        if !self.awaitsResponse || position < self.pingEnd { self.resetTimeout() }
    }

    mutating func resetTimeout() {
        self.waitingSince = nil
    }

    mutating func ping(_ effects: inout SpliceEffects) {
        ShortPackets.writePingReq(into: &effects.remote.buffer)
        self.onRequest(effects.remote.end, now: effects.now)
        self.sentPings += 1
    }

    /// Messages that the remote broker must acknowledge have been written when a ping was due, and serve as that ping.
    mutating func onPingReplaced(outputEnd: Int64, now: NIODeadline) {
        self.onRequest(outputEnd, now: now)
        self.awaitsAcknowledgement = true
    }

    private mutating func onRequest(_ outputEnd: Int64, now: NIODeadline) {
        if !self.awaitsResponse {
            self.pingEnd = outputEnd
            self.resetTimeout()
        }
        self.lastSent = now
    }

    /// Sends a ping if one is due. Call this method after each event.
    mutating func pingIfDue(_ effects: inout SpliceEffects) {
        if effects.remote.end > self.outputEnd { self.lastSent = effects.now }
        if effects.now >= self.nextPing { self.ping(&effects) }
        self.outputEnd = effects.remote.end
    }

    mutating func startTimeout(written: Int64, now: NIODeadline) {
        // Without pings, a blocked write is the only sign of a dead link.
        let awaitsWrite: Bool = self.interval == nil && written < self.outputEnd
        if self.waitingSince == nil && (self.awaitsResponse || awaitsWrite) { self.waitingSince = now }
    }
}
