/// Notifies peers of local changes and collects their receipts.
///
/// Concurrent changes share one open request per peer, because a link drops requests beyond a small limit.
actor DirectoryNotifier {
    private static let retryInterval: Duration = .milliseconds(100)

    private struct Round {
        var position: DirectorySyncRequest.Position
        var waiting: Set<String>
        var receipts: [String: DirectorySyncRequest.Receipt] = [:]
    }

    private let node: String
    private let transport: any DirectoryPeers
    private let progress: AsyncCondition = AsyncCondition()
    private var rounds: [UInt64: Round] = [:]
    private var lastRound: UInt64 = 0
    /// The peers for which `notify` is running.
    private var notifying: Set<String> = []
    private var isStopped: Bool = false

    init(node: String, transport: any DirectoryPeers) {
        self.node = node
        self.transport = transport
    }

    /// Waits until every reachable member has confirmed `position` or cannot confirm it.
    ///
    /// - Returns: the members that lack the change, sorted.
    func pending(
        at position: DirectorySyncRequest.Position,
        isBan: Bool,
        within limit: Duration
    ) async -> [String] {
        guard var members: DirectoryMembers = await self.members() else { return [self.node] }
        self.lastRound += 1
        let number: UInt64 = self.lastRound
        self.rounds[number] = Round(position: position, waiting: members.reachable)
        for name in members.reachable where self.notifying.insert(name).inserted {
            Task { await self.notify(name) }
        }
        await self.progress.wait(atMost: limit) { self.isStopped || self.rounds[number]?.waiting.isEmpty != false }
        let receipts: [String: DirectorySyncRequest.Receipt] = self.rounds.removeValue(forKey: number)?.receipts ?? [:]
        members = await self.members() ?? members
        return members.pending(receipts, isBan: isBan).filter { $0 != self.node }
    }

    func stop() {
        self.isStopped = true
        self.progress.broadcast()
    }

    /// Nil once the node is stopping, because gossip then lists no members.
    private func members() async -> DirectoryMembers? {
        guard !self.isStopped else { return nil }
        let members: DirectoryMembers = await self.transport.members()
        return self.isStopped ? nil : members
    }

    private func notify(_ name: String) async {
        defer { self.notifying.remove(name) }
        while !self.isStopped {
            let rounds: [UInt64: Round] = self.rounds.filter { $0.value.waiting.contains(name) }
            guard let latest: Round = rounds.values.max(by: { $0.position.sequence < $1.position.sequence }) else {
                return
            }
            let isFinal: Bool
            switch await self.transport.send(.confirm(node: self.node, position: latest.position), of: name) {
            case .response(.receipt(let receipt)):
                for number in rounds.keys { self.rounds[number]?.receipts[name] = receipt }
                isFinal = receipt.state != .inProgress
            case .response: isFinal = true
            case .failed: isFinal = await self.members()?.reachable.contains(name) != true
            }
            if isFinal {
                for number in rounds.keys { self.rounds[number]?.waiting.remove(name) }
                self.progress.broadcast()
            } else {
                await self.progress.wait(atMost: Self.retryInterval) { self.isStopped }
            }
        }
    }
}
