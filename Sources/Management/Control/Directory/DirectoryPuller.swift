import Logging
import Support

/// Pulls from each peer in a task of its own, so that a peer that hangs does not delay the others.
actor DirectoryPuller {
    /// How long a bulk transfer waits for another peer's bulk transfer, which is likely to bring the same records.
    private static let bulkWaitMax: Duration = .seconds(4)
    /// How often `pullFromAll` checks which members are still reachable.
    private static let membershipInterval: Duration = .milliseconds(250)

    private struct Peer {
        /// The position up to which this node has the peer's directory.
        var position: DirectorySyncRequest.Position?
        /// Whether the next pull ignores the position. Bucket pages have a longer timeout than recent changes.
        var comparesBuckets: Bool = false
        /// Whether a pull has been requested since the current one began.
        var isDue: Bool = false
        var task: Task<Void, Never>?
        var attempts: Int = 0
        var hasInvalidRecords: Bool = false
        /// Whether the last request timed out or failed, so that another attempt may succeed.
        var isUnresponsive: Bool = false
    }

    private let store: DirectoryStore
    private let transport: any DirectoryPeers
    private let logger: Logger
    private let progress: AsyncCondition = AsyncCondition()
    private var peers: [String: Peer] = [:]
    private var bulkSources: Set<String> = []
    private var isStopped: Bool = false

    init(store: DirectoryStore, transport: any DirectoryPeers, logger: Logger) {
        self.store = store
        self.transport = transport
        self.logger = logger
    }

    private var hasPulled: Bool { self.peers.values.contains { $0.position != nil } }

    /// Starts a pull, or schedules one after the current one.
    func request(_ name: String) {
        guard !self.isStopped else { return }
        self.peers[name, default: Peer()].isDue = true
        guard self.peers[name]?.task == nil else { return }
        self.peers[name]?.task = Task { await self.run(name) }
    }

    /// Pulls from all reachable members, and forgets the others.
    func requestAll() async {
        let names: Set<String> = await self.transport.members().reachable
        self.peers = self.peers.filter { names.contains($0.key) || $0.value.task != nil }
        for name in names { self.request(name) }
    }

    /// Waits until a pull from each reachable member has succeeded, or a further attempt has failed. As long as no pull
    /// has succeeded, unresponsive members are asked again, because the stored directory may be from an old backup.
    ///
    /// Members that die meanwhile are not awaited. Nor are promoted replicas, which have links but never respond.
    ///
    /// - Returns: false if the time ran out.
    func pullFromAll(within limit: Duration) async -> Bool {
        let deadline: ContinuousClock.Instant = .now + limit
        await self.requestAll()
        let before: [String: Int] = self.peers.mapValues(\.attempts)
        repeat {
            let names: Set<String> = await self.transport.members().reachable
            let isComplete: Bool = await self.progress.wait(atMost: Self.membershipInterval) {
                let hasPulled: Bool = self.hasPulled
                return names.allSatisfy { (name: String) -> Bool in
                    guard let peer: Peer = self.peers[name] else { return true }
                    guard hasPulled else { return peer.task == nil && !peer.isUnresponsive }
                    return peer.position != nil || peer.task == nil || peer.attempts >= before[name, default: 0] + 2
                }
            }
            if isComplete { return true }
            for name in names where !self.hasPulled && self.peers[name]?.task == nil { self.request(name) }
        } while ContinuousClock.now < deadline && !Task.isCancelled && !self.isStopped
        return false
    }

    /// - Returns: whether this node has the peer's directory up to `position`.
    func pull(from name: String, upTo position: DirectorySyncRequest.Position, within limit: Duration) async -> Bool {
        if self.peers[name]?.position?.includes(position) != true { self.request(name) }
        return await self.progress.wait(atMost: limit) { self.peers[name]?.position?.includes(position) == true }
    }

    func stop() {
        self.isStopped = true
        for peer in self.peers.values { peer.task?.cancel() }
    }

    private func run(_ name: String) async {
        while self.peers[name]?.isDue == true, !self.isStopped {
            self.peers[name]?.isDue = false
            do {
                let position: DirectorySyncRequest.Position? = try await self.pullOnce(from: name)
                self.peers[name]?.comparesBuckets = position == nil
                if let position { self.peers[name]?.position = position }
                self.peers[name]?.hasInvalidRecords = false
            } catch {
                if self.peers[name]?.hasInvalidRecords == false {
                    self.logger.error(
                        "cannot read a peer's user directory; run the same release on all nodes",
                        metadata: ["peer": "\(name.logged)", "reason": "\(plainDescription(of: error))"]
                    )
                }
                self.peers[name]?.hasInvalidRecords = true
            }
            self.bulkSources.remove(name)
            self.peers[name]?.attempts += 1
            self.progress.broadcast()
        }
        self.peers[name]?.task = nil
        self.progress.broadcast()
    }

    /// - Returns: the position reached; nil if the peer did not respond or this node is stopping.
    private func pullOnce(from name: String) async throws -> DirectorySyncRequest.Position? {
        let peer: Peer = self.peers[name] ?? Peer()
        let start: DirectorySyncRequest.Position? = peer.comparesBuckets ? nil : peer.position
        var pull: DirectoryPull = DirectoryPull(after: start, into: self.store.snapshot)
        while let request: DirectorySyncRequest = pull.request {
            guard !self.isStopped else { return nil }
            let response: DirectoryResponse = await self.transport.send(request, of: name)
            self.peers[name]?.isUnresponsive = if case .failed = response { true } else { false }
            guard case .response(let body) = response else { return nil }
            try pull.onResponse(body, directory: self.store.snapshot)
            guard pull.isBulk, !self.bulkSources.contains(name) else { continue }
            if !self.bulkSources.isEmpty {
                await self.progress.wait(atMost: Self.bulkWaitMax) { self.bulkSources.isEmpty }
                pull = DirectoryPull(after: start, into: self.store.snapshot)
            }
            self.bulkSources.insert(name)
        }
        guard let changed: Int = await self.store.merge(pull.records) else { return nil }
        if changed > 0 {
            self.logger.info(
                "user directory updated from a peer",
                metadata: ["peer": "\(name.logged)", "records": "\(changed)"]
            )
        }
        return pull.position
    }
}
