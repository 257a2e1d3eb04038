package import LocalBroker

/// Decides what a node still has to tell each partner about the virtual address. A value without I/O or clock.
package struct ConnectionFeed: Sendable {
    private struct Backlog {
        var isFirst: Bool = true
        var hasNewHolder: Bool = false
        /// The connections that have opened or closed since the last update.
        var numbers: Set<UInt64>

        var isEmpty: Bool { !self.isFirst && !self.hasNewHolder && self.numbers.isEmpty }
    }

    private let node: String
    package private(set) var isHeld: Bool = false
    private var open: [UInt64: VirtualClient.Endpoint] = [:]
    private var backlogs: [String: Backlog] = [:]

    package init(node: String) {
        self.node = node
    }

    package mutating func setHeld(_ isHeld: Bool) {
        guard isHeld != self.isHeld else { return }
        self.isHeld = isHeld
        for name in Array(self.backlogs.keys) { self.backlogs[name]?.hasNewHolder = true }
    }

    /// - Parameter endpoint: nil if the connection has ended.
    package mutating func onConnection(_ number: UInt64, _ endpoint: VirtualClient.Endpoint?) {
        self.open[number] = endpoint
        for name in Array(self.backlogs.keys) { self.backlogs[name]?.numbers.insert(number) }
    }

    /// The partner needs the whole list, because its link is new or an update may have been lost.
    package mutating func restart(for partner: String) {
        self.backlogs[partner] = Backlog(numbers: Set(self.open.keys))
    }

    /// The partner gets no updates until `restart`.
    package mutating func suspend(for partner: String) { self.backlogs[partner] = nil }

    /// Removes the next update of each partner that lacks something.
    package mutating func takeUpdates() -> [(partner: String, update: AddressUpdate)] {
        self.backlogs.filter { !$0.value.isEmpty }.sorted { $0.key < $1.key }.map { partner, backlog in
            var update = AddressUpdate(node: self.node, isHeld: self.isHeld, isFirst: backlog.isFirst)
            let numbers = backlog.numbers.prefix(VirtualClientsRequest.pageSize).sorted()
            for number in numbers { update.opened[number] = self.open[number] }
            update.closed = numbers.filter { self.open[$0] == nil }
            self.backlogs[partner] = Backlog(isFirst: false, numbers: backlog.numbers.subtracting(numbers))
            return (partner, update)
        }
    }
}
