import NIOCore

/// Tests a compressed connection with a ping before any message is sent. A proxy that passes the offer of compression
/// but cannot parse the stream then fails the connection, and no message is blamed for that.
struct CompressionCheck {
    /// How long the remote may stay silent. Such a proxy can also wait for the rest of what it takes for a packet.
    private static let timeout: TimeAmount = .seconds(10)

    /// Whether the ping has been answered; nil if the connection is not compressed.
    private(set) var isConfirmed: Bool?
    private(set) var deadline: NIODeadline = .distantFuture

    var isPending: Bool { self.isConfirmed == false }

    mutating func begin(_ keepAlive: inout RemoteKeepAlive, _ effects: inout SpliceEffects) {
        keepAlive.ping(&effects)
        self.isConfirmed = false
        self.onReceived(now: effects.now)
    }

    mutating func onReceived(now: NIODeadline) {
        if self.isPending { self.deadline = now + Self.timeout }
    }

    mutating func onPingResponse() {
        if self.isPending { (self.isConfirmed, self.deadline) = (true, .distantFuture) }
    }
}
