package import DunlinClusterTypes

/// The state of the `connections` frames received from one peer process.
package struct PeerConnections: Sendable {
    /// The serial up to which this node has all entries of the peer's log.
    package private(set) var serial: UInt64 = 0
    /// The position up to which this node has the peer's direct entries.
    package private(set) var direct: ConnectionPosition
    /// For each node, the serial up to which its log need not be relayed to the peer.
    package private(set) var receipts: [UInt64: UInt64]

    package init(_ peer: NodeID) {
        // `StableHash` takes a raw buffer, and does not keep it.
        let node: UInt64 = Array(peer.name.utf8).withUnsafeBytes { StableHash.hash($0) } ^ peer.epoch
        self.direct = ConnectionPosition(node: node, serial: 0)
        self.receipts = [node: UInt64.max]
    }

    /// Records a page from the peer, and returns the position to store as the source of the page's entries.
    package mutating func onPage(_ page: ConnectionPage) -> ConnectionPosition {
        if !page.receipts.isEmpty {
            self.receipts.removeAll(keepingCapacity: true)
            for receipt in page.receipts { self.receipts[receipt.node] = receipt.serial }
            self.receipts[self.direct.node] = UInt64.max
        }
        guard page.isDirect else {
            self.serial = page.serial
            // Other nodes report only which of the peer's direct entries they have. Give relayed entries the highest
            // serial, so that no such report keeps them from being relayed further.
            return ConnectionPosition(node: self.direct.node, serial: UInt64.max)
        }
        self.direct.serial = max(self.direct.serial, page.serial)
        return self.direct
    }
}
