/// A cluster member that gossip has been in contact with. The broker stores it, so that the node can rejoin.
package struct KnownMember: Sendable, Hashable {
    package var name: String
    /// An IP address.
    package var host: String
    package var port: Int
    /// Whether the member has left the cluster gracefully.
    package var hasLeft: Bool

    package init(name: String, host: String, port: Int, hasLeft: Bool = false) {
        self.name = name
        self.host = host
        self.port = port
        self.hasLeft = hasLeft
    }
}
