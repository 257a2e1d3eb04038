package import NIOCore

/// What a node knows about the other nodes that may run a bridge, and so may use its remote session.
package struct PeerActivity: Equatable, Sendable {
    /// The cluster has, or has had, another member that may run the bridge.
    package var hasPeers: Bool
    /// This process saw another node run the bridge before it started the current runner.
    package var isTakeover: Bool
    /// A member that may run the bridge is unreachable, and has neither left, been forgotten, nor refused a connection.
    package var isPeerUnreachable: Bool
    /// Another node runs the bridge at the same time as this one.
    package var hasRival: Bool
    /// When `isPeerUnreachable` or `hasRival` was last true.
    package var lastContested: NIODeadline?

    /// The defaults describe a single node.
    package init(
        hasPeers: Bool = false,
        isTakeover: Bool = false,
        isPeerUnreachable: Bool = false,
        hasRival: Bool = false,
        lastContested: NIODeadline? = nil
    ) {
        self.hasPeers = hasPeers
        self.isTakeover = isTakeover
        self.isPeerUnreachable = isPeerUnreachable
        self.hasRival = hasRival
        self.lastContested = lastContested
    }
}
