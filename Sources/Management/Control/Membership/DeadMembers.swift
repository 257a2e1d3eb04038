import DunlinClusterCore

/// The request with which a node of release 0.5.0 asks its peers for their absent members.
package struct DeadMembers: ControlRequest {
    package static let command: String = "dead-members"

    package struct Response: Codable, Equatable, Sendable {
        var dead: [String]
        var left: [String]
        var replaced: [String]

        package init(_ absent: AbsentMembers) {
            self.dead = absent.dead
            self.left = absent.all.filter(\.hasLeft).map(\.name)
            self.replaced = absent.all.filter { $0.replacedBy != nil }.map(\.name)
        }
    }
}
