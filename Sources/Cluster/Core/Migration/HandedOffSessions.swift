/// The nodes that have taken offered sessions, by client.
///
/// It grows while a promoted replica hands over its sessions, which is when the memory of its host peaks, so it keeps
/// only a hash of each client ID. The hash has 64 bits and a secret seed, so clients cannot choose IDs that share one.
struct HandedOffSessions: Sendable {
    /// A client is in at most one set, and no set is empty.
    private var clients: [NodeID: Set<Int>] = [:]

    func contains(_ clientID: String) -> Bool { self.clients.values.contains { $0.contains(clientID.hashValue) } }

    /// - Parameter holder: nil if it is not known.
    mutating func note(_ clientID: String, at holder: NodeID?) {
        self.takeHolder(of: clientID)
        if let holder { self.clients[holder, default: []].insert(clientID.hashValue) }
    }

    @discardableResult
    mutating func takeHolder(of clientID: String) -> NodeID? {
        guard let holder: NodeID = self.clients.first(where: { $0.value.contains(clientID.hashValue) })?.key else {
            return nil
        }
        self.clients[holder]?.remove(clientID.hashValue)
        if self.clients[holder]?.isEmpty == true { self.clients[holder] = nil }
        return holder
    }
}
