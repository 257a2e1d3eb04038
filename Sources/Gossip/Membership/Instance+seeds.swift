internal import NIOCore

/// A configured host to join the ring through.
struct Seed: Sendable {
    /// When it is looked up again; nil while it is being tried.
    var nextAttempt: NIODeadline?
    /// Failures in a row.
    var failures = 0
    /// Streams that are open to its addresses.
    var underway = 0
    var hasAnswered = false
    /// One of the addresses answered in this attempt.
    var answeredNow = false
    var silentSince: NIODeadline?
    var lastNotice: NIODeadline?
    var lastReason = ""
    /// At the last attempt, it stood only for this node; nil before the first attempt has ended.
    var isSelf: Bool?
}

/// Joining through seeds. Every seed is tried for ever, at all its addresses, which are looked up anew each time.
extension Instance {
    private static let retryFirst = TimeAmount.milliseconds(500)
    private static let retryMost = TimeAmount.seconds(10)
    /// Seeds that answered are tried again: a name may have more addresses by now, and two rings that started apart
    /// merge this way.
    private static let recheck = TimeAmount.seconds(30)
    private static let recheckAlone = TimeAmount.seconds(1)
    /// A seed that is silent for longer is worth a notice. Nodes that are started together find each other before.
    private static let silenceMax = TimeAmount.seconds(1)
    /// How much later than this node a seed may start without causing a warning.
    private static let startupGrace: TimeAmount = .seconds(10)
    /// The time between two notices about one seed: for a node that is alone and needs it, and for one that is in a
    /// ring.
    private static let noticeDistance = TimeAmount.seconds(60)
    private static let noticeDistanceInRing = TimeAmount.hours(1)
    /// Addresses of one name that are tried at a time.
    private static let addressesMax = 64
    private static let ownAddressesMax = 64

    mutating func start(now: NIODeadline) -> [Directive] {
        self.now = now
        if !self.absentees.all.isEmpty { self.callAbsentees() }
        self.attemptSeeds()
        return self.finish()
    }

    /// Whether this node is or has been in a cluster, which a replaced seed depends on to find it.
    private var hasCluster: Bool { self.hasMetOthers || !self.settings.acquaintances.isEmpty }

    /// Whether only other nodes can bring this one into a cluster; nil while a seed has not been tried.
    var isOwnOnlySeed: Bool? {
        if self.seeds.isEmpty || self.seeds.contains(where: { $0.isSelf == false }) { return false }
        return self.seeds.allSatisfy { $0.isSelf == true } ? true : nil
    }

    /// The indexes of the failing seeds, unless this node has reached one or remembers a cluster.
    var unreachedSeeds: [Int] {
        guard !self.hasReachedSeed, self.settings.acquaintances.isEmpty else { return [] }
        return self.seeds.indices.filter { self.seeds[$0].failures > 0 }
    }

    /// A connection attempt to a host that is off must not keep this node from noticing its replacement.
    func timeout(forSeed index: Int?) -> TimeAmount? {
        guard let index, self.hasCluster, self.seeds[index].failures > 0 || self.now < self.seedsWatchedUntil else {
            return nil
        }
        return self.profile.missingSeedTimeout
    }

    /// A member has stopped responding. It may be a seed, under any of its addresses.
    mutating func watchSeeds() {
        // A member that leaves still responds for a moment.
        self.seedsWatchedUntil = self.now + GossipProfile.leaveTimeMax + self.profile.seedDiscoveryTime
        let due = self.now + self.profile.probeInterval
        for index in self.seeds.indices {
            self.seeds[index].nextAttempt = self.seeds[index].nextAttempt.map { min($0, due) }
        }
    }

    mutating func attemptSeeds() {
        for index in self.seeds.indices {
            guard let attempt = self.seeds[index].nextAttempt, attempt <= self.now else { continue }
            self.seeds[index].nextAttempt = nil
            self.seeds[index].answeredNow = false
            self.directives.append(.resolve(seed: index))
        }
    }

    mutating func onResolved(
        seed index: Int,
        _ outcome: Result<[NodeAddress], StreamFailure>,
        now: NIODeadline
    ) -> [Directive] {
        self.now = now
        guard self.seeds.indices.contains(index), self.phase == .running else { return [] }
        switch outcome {
        case .failure(let failure):
            self.seedFailed(index, failure.text)
        case .success(let addresses):
            let allowed = addresses.filter { self.isAllowed($0) }
            let members = Set(self.peers.values.filter { $0.state == .alive }.map(\.address))
            let others = allowed.filter {
                $0 != self.settings.address && !self.ownAddresses.contains($0) && !members.contains($0)
            }
            let targets = others.prefix(Self.addressesMax)
            if allowed.contains(where: members.contains) { self.hasReachedSeed = true }
            if targets.isEmpty {
                let isStranger = allowed.isEmpty && !addresses.isEmpty
                if isStranger {
                    self.statistics.strangersDropped += 1
                    self.seedFailed(
                        index,
                        "public addresses require a cluster key; set --cluster-key-file or --cluster-secret"
                    )
                } else {
                    self.seeds[index].isSelf = !allowed.contains(where: members.contains)
                    self.settle(index)
                }
            }
            self.seeds[index].underway += targets.count
            for address in targets {
                if self.isAnnounced {
                    self.join(address, seed: index)
                } else {
                    self.lookUpName(at: address, seed: index)
                }
            }
        }
        return self.finish()
    }

    /// Whether a table is this node's own. An agent's may begin with this node too, but has the agent in it.
    func isOwnTable(_ exchange: PushPull) -> Bool {
        exchange.entries.first?.alive == self.ownAlive
            && exchange.entries.dropFirst().allSatisfy {
                self.peers[$0.alive.node] != nil || self.tombstone(of: $0.alive.node) != nil
            }
    }

    /// A seed is this node itself: many hosts resolve their own name to 127.0.1.1. The address is skipped from now on.
    mutating func onOwnAnswer(_ address: NodeAddress, seed: Int?) {
        if self.ownAddresses.count < Self.ownAddressesMax { self.ownAddresses.insert(address) }
        guard let seed else { return }
        self.seeds[seed].isSelf = self.seeds[seed].isSelf ?? true
        self.seeds[seed].answeredNow = true
        self.closeAttempt(seed)
    }

    mutating func seedAnswered(_ index: Int) {
        self.hasReachedSeed = true
        self.seeds[index].isSelf = false
        if !self.seeds[index].hasAnswered {
            self.seeds[index].hasAnswered = true
            self.notice(.seedAnswered(seed: index))
            // Agents take the time of this intent as that of the join. So a leave that they remember from before this
            // node's restart no longer counts.
            self.broadcastIntent(.join)
        }
        self.seeds[index].answeredNow = true
        self.closeAttempt(index)
    }

    mutating func seedFailed(_ index: Int, _ reason: String) {
        self.seeds[index].lastReason = reason
        self.seeds[index].isSelf = false
        self.closeAttempt(index)
    }

    /// Another check of this node's name is under way; the attempt is made again a little later.
    mutating func postpone(seed index: Int) {
        self.seeds[index].underway = max(0, self.seeds[index].underway - 1)
        if self.seeds[index].underway == 0 { self.plan(index, Self.retryFirst) }
    }

    /// One address of a seed is done; after the last of them the next attempt is planned.
    private mutating func closeAttempt(_ index: Int) {
        self.seeds[index].underway = max(0, self.seeds[index].underway - 1)
        guard self.seeds[index].underway == 0, self.seeds[index].nextAttempt == nil else { return }
        if self.seeds[index].answeredNow { return self.settle(index) }
        self.seeds[index].failures += 1
        let failures = self.seeds[index].failures
        self.seeds[index].hasAnswered = false
        let factor = Double(1 << min(failures - 1, 6))
        let delay = min(
            Self.retryFirst.scaled(factor),
            self.hasCluster ? self.profile.missingSeedInterval : Self.retryMost
        )
        self.plan(index, delay)
        self.noticeSilence(of: index)
    }

    private mutating func noticeSilence(of index: Int) {
        let seed = self.seeds[index]
        let silentSince = seed.silentSince ?? self.now
        self.seeds[index].silentSince = silentSince
        let isAlone = self.activeCount == 0
        let distance = isAlone ? Self.noticeDistance : Self.noticeDistanceInRing
        let graceEnd: NIODeadline = silentSince + Self.startupGrace
        var due: NIODeadline = silentSince + Self.silenceMax
        if let last: NIODeadline = seed.lastNotice { due = isAlone && last < graceEnd ? graceEnd : last + distance }
        guard self.now >= due else {
            return self.notice(.seedFailed(seed: index, reason: seed.lastReason))
        }
        self.seeds[index].lastNotice = self.now
        self.notice(
            .seedSilent(
                seed: index,
                attempts: seed.failures,
                reason: seed.lastReason,
                isAlone: isAlone,
                isPersistent: self.now >= graceEnd
            )
        )
    }

    private mutating func settle(_ index: Int) {
        self.seeds[index].failures = 0
        self.seeds[index].silentSince = nil
        self.seeds[index].lastNotice = nil
        // Alone, the name of the seed still means only this node: the others are about to start, so it looks again
        // soon.
        let isAlone = self.activeCount == 0
        let inCluster = self.now < self.seedsWatchedUntil ? self.profile.missingSeedInterval : Self.recheck
        self.plan(index, isAlone ? Self.recheckAlone : inCluster)
    }

    private mutating func plan(_ index: Int, _ delay: TimeAmount) {
        self.seeds[index].nextAttempt =
            self.now + delay.scaled(.random(in: 0.75...1.25, using: &self.generator))
    }
}
