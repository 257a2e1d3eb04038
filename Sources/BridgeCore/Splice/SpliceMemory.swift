import NIOCore

/// The state that one splice passes to the next splice of the same bridge.
package struct SpliceMemory: Sendable {
    var throttle: SpliceThrottle = SpliceThrottle()
    var poison: PoisonSearch = PoisonSearch()
    var refusals: RefusalSearch = RefusalSearch()
    var nextRejectionNotice: NIODeadline = .distantPast
    /// Whether a refusal of the state topic has been reported.
    var hasReportedState: Bool = false
    /// Whether a message may have ended the last connection. Identifying it takes several more connections, so the
    /// shell reconnects soon.
    package internal(set) var suspectsMessage: Bool = false

    /// So many messages in a row have failed that the remote is probably at fault. Reconnecting soon would only
    /// discard the queue faster.
    package var suspectsRemote: Bool { self.suspectsMessage && self.poison.blamesRemote }

    package init() {}
}
