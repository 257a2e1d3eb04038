/// A session as its node announces it to peers.
package struct HeldSession: Hashable, Sendable {
    package var clientID: String
    package var epoch: UInt64

    package init(clientID: String, epoch: UInt64) {
        self.clientID = clientID
        self.epoch = epoch
    }
}

/// The session of an offline client that a node offers to another node.
package struct OfferedSession: Hashable, Sendable {
    package var clientID: String
    package var userName: String?
    package var epoch: UInt64

    package init(clientID: String, userName: String?, epoch: UInt64) {
        self.clientID = clientID
        self.userName = userName
        self.epoch = epoch
    }
}
