import NIOCore

/// The state that one splice passes to the next splice of the same bridge.
package struct SpliceMemory: Sendable {
    var throttle: SpliceThrottle = SpliceThrottle()
    var poison: PoisonSearch = PoisonSearch()
    var refusedTopics = RefusedTopics()
    var refusals: RefusalSearch = RefusalSearch()
    var outgoingLoops: LoopDetector
    var incomingLoops: LoopDetector
    var nextRejectionNotice: NIODeadline = .distantPast
    var nextLoopNotice: NIODeadline = .distantPast
    /// Why the queue is not moving although the remote broker is reachable.
    var stall: String?
    /// The factor for the timeouts. It grows when a timeout expires with much data in flight, because a proxy can hide
    /// the progress of a slow link.
    var timeoutMultiplier: Int = 1
    /// The settings, such as `state-topic`, whose refusal has been reported.
    var reportedRefusals: Set<String> = []
    /// The health message that the remote broker has acknowledged, which a resumed session does not need again.
    var confirmedHealth: ByteBuffer?
    /// Whether a message may have ended the last connection. Identifying it takes several more connections, so the
    /// shell reconnects soon.
    package internal(set) var suspectsMessage: Bool = false

    /// Whether the remote broker has closed the connection on other messages besides the suspected one. The fault then
    /// probably lies with that broker, so the shell backs off.
    package var suspectsRemote: Bool { self.suspectsMessage && self.poison.blamesRemote }
    package var seeksWitness: Bool { self.poison.seeksWitness }

    /// - Parameter salt: a random number that distinguishes this bridge from others in a loop.
    package init(salt: UInt64) {
        self.outgoingLoops = LoopDetector(salt: salt)
        self.incomingLoops = LoopDetector(salt: ~salt)
    }

    package mutating func retryRefusedTopics() { self.refusedTopics.endPauses() }
}
