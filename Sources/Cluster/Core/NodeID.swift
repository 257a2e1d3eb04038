/// One process of a node. A node that restarts has a later boot epoch, which supersedes the earlier one.
package struct NodeID: Hashable, Comparable, Sendable {
    package var name: String
    package var epoch: UInt64

    package init(name: String, epoch: UInt64) {
        self.name = name
        self.epoch = epoch
    }

    package static func < (left: NodeID, right: NodeID) -> Bool {
        (left.name, left.epoch) < (right.name, right.epoch)
    }
}
