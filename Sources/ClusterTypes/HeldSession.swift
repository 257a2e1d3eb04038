/// What a node tells others of a session that it has.
package struct HeldSession: Hashable, Sendable {
    package var clientID: String
    package var epoch: UInt64

    package init(clientID: String, epoch: UInt64) {
        self.clientID = clientID
        self.epoch = epoch
    }
}

/// The session of an absent client that a node offers to another one.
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
