import DunlinClusterCore

/// Consumes the connections that peers open on `LinkProtocol.replicationLane`, and acknowledges their frames.
///
/// Called on the link loop.
protocol ReplicationLaneReceiver: AnyObject {
    func onConnected(_ link: IncomingLink, from primary: String, epoch: UInt64)

    /// An error closes the connection.
    func onReplication(_ replication: ReplicationMessage, from primary: String, by link: IncomingLink) throws(LinkError)

    func onClocks(_ clocks: LinkClocks, own: LinkClocks, of primary: String)

    func onClosed(_ link: IncomingLink, from primary: String)
}
