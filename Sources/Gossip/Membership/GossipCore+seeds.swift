internal import NIOCore

/// The state of a configured host through which this node joins the cluster.
struct Seed: Sendable {
    /// When the seed is next resolved; nil while an attempt is in progress.
    var nextAttempt: NIODeadline?
    /// The number of consecutive failed attempts.
    var failures = 0
    /// The number of open streams to the seed's addresses.
    var inFlight = 0
    var hasResponded = false
    /// One of the addresses responded in this attempt.
    var respondedInAttempt = false
    var unresponsiveSince: NIODeadline?
    var lastNotice: NIODeadline?
    var lastReason = ""
    /// Whether the seed resolved only to this node at the last attempt; nil until the first attempt has ended.
    var isSelf: Bool?
}

/// Joining through seeds. Every seed is tried indefinitely, at all its addresses, which are resolved for each attempt.
extension GossipCore {
    private static let retryFirst = TimeAmount.milliseconds(500)
    private static let retryMax = TimeAmount.seconds(10)
    /// How long to wait before a seed that has responded is tried again, because its name may have gained addresses.
    /// These attempts also merge two clusters that started separately.
    private static let recheck = TimeAmount.seconds(30)
    private static let recheckAlone = TimeAmount.seconds(1)
    /// A seed that is unresponsive for longer is reported. Nodes that start together find each other within this time.
    private static let unresponsiveTimeMax = TimeAmount.seconds(1)
    /// How much later than this node a seed may start without causing a warning.
    private static let startupGrace: TimeAmount = .seconds(10)
    /// The time between two notices about one seed, for a node without peers and for a cluster member.
    private static let noticeInterval = TimeAmount.seconds(60)
    private static let noticeIntervalInCluster = TimeAmount.hours(1)
    /// The maximum number of a seed's addresses that one attempt tries.
    private static let addressesMax = 64
    private static let ownAddressesMax = 64

    mutating func start(now: NIODeadline) -> [Directive] {
        self.now = now
        if !self.departedMembers.all.isEmpty { self.sendRejoinProbes() }
        self.attemptSeeds()
        return self.finish()
    }

    /// Whether this node is or has been in a cluster. A seed whose host was replaced relies on such nodes to contact
    /// it.
    private var hasCluster: Bool { self.hasMergedPeerState || !self.settings.rememberedMembers.isEmpty }

    /// Whether this node is its own only seed, so that it must wait to be contacted; nil while a seed has not been
    /// tried.
    var isOwnOnlySeed: Bool? {
        if self.seeds.isEmpty || self.seeds.contains(where: { $0.isSelf == false }) { return false }
        return self.seeds.allSatisfy { $0.isSelf == true } ? true : nil
    }

    /// The indexes of the failing seeds; empty if this node has reached a seed or remembers a cluster.
    var unreachedSeeds: [Int] {
        guard !self.hasReachedSeed, self.settings.rememberedMembers.isEmpty else { return [] }
        return self.seeds.indices.filter { self.seeds[$0].failures > 0 }
    }

    /// A shorter timeout for a seed that may have failed, or nil for the default. A connection attempt to a host that
    /// is off must not keep this node from noticing the host's replacement.
    func timeout(forSeed index: Int?) -> TimeAmount? {
        guard let index, self.hasCluster, self.seeds[index].failures > 0 || self.now < self.seedsWatchedUntil else {
            return nil
        }
        return self.profile.missingSeedTimeout
    }

    /// Tries the seeds more often after a member has stopped responding. That member may be a seed, under any of its
    /// addresses.
    mutating func watchSeeds() {
        // Add `leaveTimeMax`, because a member that is leaving still responds for a moment.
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
            self.seeds[index].respondedInAttempt = false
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
                let isDisallowed = allowed.isEmpty && !addresses.isEmpty
                if isDisallowed {
                    self.statistics.publicAddressesDropped += 1
                    self.seedFailed(
                        index,
                        "public addresses require a cluster key; set --cluster-key-file or --cluster-secret"
                    )
                } else {
                    self.seeds[index].isSelf = !allowed.contains(where: members.contains)
                    self.settle(index)
                }
            }
            self.seeds[index].inFlight += targets.count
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

    /// Whether a table came from this node itself. The first entry alone does not show that, because a Serf agent's
    /// table may also begin with this node. Such a table also lists the agent, so all other entries must be known.
    func isOwnTable(_ exchange: PushPull) -> Bool {
        exchange.entries.first?.alive == self.ownAlive
            && exchange.entries.dropFirst().allSatisfy {
                self.peers[$0.alive.node] != nil || self.tombstone(of: $0.alive.node) != nil
            }
    }

    /// Handles a seed address that turned out to be this node, as when a host resolves its own name to 127.0.1.1. The
    /// address is skipped from now on.
    mutating func onOwnResponse(_ address: NodeAddress, seed: Int?) {
        if self.ownAddresses.count < Self.ownAddressesMax { self.ownAddresses.insert(address) }
        guard let seed else { return }
        self.seeds[seed].isSelf = self.seeds[seed].isSelf ?? true
        self.seeds[seed].respondedInAttempt = true
        self.closeAttempt(seed)
    }

    mutating func seedResponded(_ index: Int) {
        self.hasReachedSeed = true
        self.seeds[index].isSelf = false
        if !self.seeds[index].hasResponded {
            self.seeds[index].hasResponded = true
            self.notice(.seedResponded(seed: index))
            // Agents use this intent's time as the time of the join, so it overrides a leave that they remember from
            // before this node's restart.
            self.broadcastIntent(.join)
        }
        self.seeds[index].respondedInAttempt = true
        self.closeAttempt(index)
    }

    mutating func seedFailed(_ index: Int, _ reason: String) {
        self.seeds[index].lastReason = reason
        self.seeds[index].isSelf = false
        self.closeAttempt(index)
    }

    /// Retries a seed shortly, because another check of this node's name is in progress.
    mutating func postpone(seed index: Int) {
        self.seeds[index].inFlight = max(0, self.seeds[index].inFlight - 1)
        if self.seeds[index].inFlight == 0 { self.plan(index, Self.retryFirst) }
    }

    /// Records that the attempt at one of a seed's addresses has ended. After the last one, schedules the next attempt.
    private mutating func closeAttempt(_ index: Int) {
        self.seeds[index].inFlight = max(0, self.seeds[index].inFlight - 1)
        guard self.seeds[index].inFlight == 0, self.seeds[index].nextAttempt == nil else { return }
        if self.seeds[index].respondedInAttempt { return self.settle(index) }
        self.seeds[index].failures += 1
        let failures = self.seeds[index].failures
        self.seeds[index].hasResponded = false
        let factor = Double(1 << min(failures - 1, 6))
        let delay = min(
            Self.retryFirst.scaled(factor),
            self.hasCluster ? self.profile.missingSeedInterval : Self.retryMax
        )
        self.plan(index, delay)
        self.reportUnresponsive(of: index)
    }

    private mutating func reportUnresponsive(of index: Int) {
        let seed = self.seeds[index]
        let unresponsiveSince = seed.unresponsiveSince ?? self.now
        self.seeds[index].unresponsiveSince = unresponsiveSince
        let isAlone = self.activeCount == 0
        let delay = isAlone ? Self.noticeInterval : Self.noticeIntervalInCluster
        let graceEnd: NIODeadline = unresponsiveSince + Self.startupGrace
        var due: NIODeadline = unresponsiveSince + Self.unresponsiveTimeMax
        if let last: NIODeadline = seed.lastNotice { due = isAlone && last < graceEnd ? graceEnd : last + delay }
        guard self.now >= due else {
            return self.notice(.seedFailed(seed: index, reason: seed.lastReason))
        }
        self.seeds[index].lastNotice = self.now
        self.notice(
            .seedUnresponsive(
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
        self.seeds[index].unresponsiveSince = nil
        self.seeds[index].lastNotice = nil
        // If this node has no peers, the seed's name still resolves only to this node. The others are probably about to
        // start, so the name is resolved again soon.
        let isAlone = self.activeCount == 0
        let inCluster = self.now < self.seedsWatchedUntil ? self.profile.missingSeedInterval : Self.recheck
        self.plan(index, isAlone ? Self.recheckAlone : inCluster)
    }

    private mutating func plan(_ index: Int, _ delay: TimeAmount) {
        self.seeds[index].nextAttempt =
            self.now + delay.scaled(.random(in: 0.75...1.25, using: &self.generator))
    }
}
