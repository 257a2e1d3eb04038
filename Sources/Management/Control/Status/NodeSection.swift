/// The node's identity and addresses.
package struct NodeSection: StatusSection {
    package var name: String
    package var release: String
    package var uptimeSeconds: Int
    /// The boot epoch of this start.
    package var bootEpoch: UInt64
    /// Address and port of each active listener, as in the `ready` line.
    package var listeners: [String: String]
    /// Clients can connect.
    package var acceptsClients: Bool = true
    /// When each listener's certificate expires, in seconds since the Unix epoch; nil if none has one.
    package var certificateExpiry: [String: Int]?
    /// A mismatched key or certificate excludes the node from its cluster.
    package var isRejected: Bool = false
    /// True while the node still accepts clients but is about to stop or to release the virtual address; otherwise nil.
    package var isLeaving: Bool?
    /// The limit at which new clients are being refused: `memory` or `connections`. Otherwise nil.
    package var shortage: String?

    package enum CodingKeys: String, CodingKey {
        case name, release
        case uptimeSeconds = "uptime_seconds"
        case bootEpoch = "boot_epoch"
        case listeners
        case acceptsClients = "accepts_clients"
        case certificateExpiry = "certificate_expiry"
        case isRejected = "rejected"
        case isLeaving = "leaving"
        case shortage
    }

    package var text: String {
        var rows = [("up", StatusText.duration(seconds: self.uptimeSeconds)), ("boot epoch", "\(self.bootEpoch)")]
        if self.isRejected { rows.append(("rejected", "the cluster key or link certificate does not match")) }
        if let shortage: String = self.shortage { rows.append(("refusing clients", "limit reached: \(shortage)")) }
        let listeners = self.listeners.sorted { $0.key < $1.key }.map { ($0.key, $0.value) }
        return StatusText.section("node \(self.name), Dunlin \(self.release)", rows + listeners)
    }
}
