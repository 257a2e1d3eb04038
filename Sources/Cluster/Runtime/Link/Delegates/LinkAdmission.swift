import DunlinClusterCore

/// Decides when links may open, and supplies the parts of the handshake that the transport does not interpret.
///
/// Called on the link loop.
protocol LinkAdmission: AnyObject {
    /// Whether the node neither opens nor accepts links yet.
    var defersLinks: Bool { get }

    /// Whether the initial synchronization must continue even though all peers are in sync.
    var delaysFirstSync: Bool { get }

    /// A hello for this node arrived while links are deferred. Its sender will retry.
    func helloDeferred(_ hello: LinkHello)

    /// Whether an otherwise acceptable link is refused for now.
    func mustWait(_ hello: LinkHello) -> Bool

    /// Whether a process is refused because its data directory was replaced or forgotten.
    func hasRetiredData(_ node: NodeID) -> Bool

    /// A peer has refused this node because this node's data directory was replaced or forgotten.
    func onOwnDataRetired()

    /// A peer has sent the retired directories that it knows.
    func onRetired(_ directories: [RetiredDirectory])

    /// Whether a peer is a cluster member. Other peers run inside a member's process.
    func isMember(_ name: String) -> Bool

    /// The value of `LinkHello.failoverRecord` in a hello to this process.
    func failoverRecord(of name: String, before epoch: UInt64) -> LinkHello.FailoverRecord?
}
