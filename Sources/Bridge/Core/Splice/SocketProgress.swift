import NIOCore

/// The state of the remote connection's TCP socket.
package struct SocketState: Equatable, Sendable {
    /// The bytes that the other host has acknowledged since the start. The counter may wrap.
    package var acknowledgedBytes: UInt32
    /// The bytes that the kernel has accepted and that are not acknowledged. It may be an overestimate.
    package var queuedBytes: Int

    package init(acknowledgedBytes: UInt32, queuedBytes: Int) {
        self.acknowledgedBytes = acknowledgedBytes
        self.queuedBytes = queuedBytes
    }
}

/// Tracks how much of the output TCP has delivered. A completed write does not show that, because on a slow link the
/// kernel buffers minutes' worth of output.
struct SocketProgress {
    private static let interval: TimeAmount = .seconds(1)

    /// When to look at the socket again.
    private(set) var deadline: NIODeadline = .distantFuture
    private var acknowledgedBytes: UInt32 = 0
    /// The position in the output up to which everything has arrived.
    private var delivered: Int64 = 0

    /// The socket is sampled only while a timeout is running and output is in transit.
    mutating func schedule(isWaiting: Bool, outputEnd: Int64, now: NIODeadline) {
        if !isWaiting || self.delivered >= outputEnd {
            self.deadline = .distantFuture
        } else if self.deadline == .distantFuture {
            self.deadline = now + Self.interval
        }
    }

    /// If the other host has acknowledged more bytes, returns the output position delivered at the previous sample.
    mutating func onSample(_ state: SocketState, written: Int64) -> Int64? {
        self.deadline = .distantFuture
        let previous: Int64 = exchange(&self.delivered, with: written - Int64(state.queuedBytes))
        return exchange(&self.acknowledgedBytes, with: state.acknowledgedBytes) == state.acknowledgedBytes
            ? nil : previous
    }
}
