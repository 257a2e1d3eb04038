/// Chooses the member that relays a link, in name order. Nodes that cannot reach the same member thus choose the same
/// relay.
package struct RelayChoice: Hashable, Sendable {
    /// How many members are asked after each failed direct attempt.
    package static let most = 3

    private var last: String?
    private var queried: Set<String> = []

    package init() {}

    /// A direct attempt has failed: the next few members are asked.
    package mutating func onDirectFailure() {
        self.queried = []
    }

    /// A relay has reached the member, and the link is up.
    package mutating func onUp() {
        self.last = nil
        self.queried = []
    }

    /// - Parameter names: the members that can be asked, in order.
    /// - Returns: the member to ask next, or nil if no more should be asked until the next direct attempt has failed.
    package mutating func next(of names: [String]) -> String? {
        guard self.queried.count < Self.most else { return nil }
        let left = names.filter { !self.queried.contains($0) }
        let last = self.last
        guard let name = left.first(where: { name in last.map { name > $0 } ?? true }) ?? left.first else { return nil }
        self.last = name
        self.queried.insert(name)
        return name
    }
}
