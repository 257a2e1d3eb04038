import DunlinClusterCore

/// Decides how the broker's routes to a peer differ from that peer's subscription table.
///
/// Called on the link loop.
protocol PeerRoutePolicy: AnyObject {
    /// Whether the routes from before a peer's restart are still needed although its new table is complete.
    func keepsOldRoutes(of peer: LinkPeer) -> Bool

    /// The changes to a peer's table that are applied to the broker's routes.
    func applicableChanges(_ changes: [TableChange], of peer: LinkPeer) -> [TableChange]

    /// The routes that lead to a peer in addition to `known`.
    func additionalRoutes(of peer: LinkPeer, besides known: [TableChange]) -> [TableChange]
}
