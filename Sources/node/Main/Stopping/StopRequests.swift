import NIOCore

/// Decides what a stop request does in the node's current state. This type performs no I/O.
struct StopRequests: Sendable {
    enum Action: Equatable {
        /// Exit the process. No peer knows of this node yet, and stored data is safe at any time.
        case exit
        /// Stop the node gracefully, beginning with its clients.
        case stop
        /// Stop waiting for the remaining clients. The graceful shutdown continues.
        case endDrain
        /// Exit the process immediately.
        case abandon
    }

    /// Signals within this time count as one request. A terminal signals all foreground processes, and a parent program
    /// may pass its signal on to the node.
    static let distance = TimeAmount.milliseconds(100)

    private var isKnown = false
    private var isStopping = false
    private var signals = 0
    private var last: NIODeadline?

    /// Records that peers now know of this node, which must therefore announce when it leaves.
    mutating func onKnown() {
        self.isKnown = true
    }

    /// Handles SIGTERM or SIGINT. Returns nil if there is nothing more to do.
    mutating func onSignal(now: NIODeadline) -> Action? {
        if let last = self.last, now - last < Self.distance { return nil }
        self.last = now
        guard self.isKnown else { return .exit }
        self.signals += 1
        switch self.signals {
        case 1: return self.onCommand()
        case 2: return .endDrain
        default: return .abandon
        }
    }

    /// Handles a stop request from a command. It does not count as a signal, because the service manager will also send
    /// one, and a second signal would end the drain.
    mutating func onCommand() -> Action? {
        guard !self.isStopping else { return nil }
        self.isStopping = true
        return .stop
    }
}
