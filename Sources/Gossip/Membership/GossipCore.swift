internal import NIOCore
internal import Support

/// The membership state machine of one node: SWIM with the Lifeguard extensions, using memberlist's messages.
///
/// Every node needs to know which nodes belong to the cluster and which have failed, without a coordinator and
/// despite lost packets. Each node keeps its own member table, probes a few members per interval, and gossips every
/// change. `docs/internals/gossip.md` has the timings and the rules for name conflicts.
///
/// A member is *alive*, *suspect*, *dead* or *left*, and counts as *active* in the first two states. Its
/// *incarnation* is a number that only the member itself raises. Its *boot epoch* identifies one run of its process.
/// An *accusation* is a suspect or dead message. A member *refutes* one by announcing a higher incarnation. A
/// *push/pull* is an exchange of complete member tables over a TCP *stream*.
///
/// The invariant is that a member's entry never returns to a lower incarnation. An accusation applies at the entry's
/// incarnation or above, but an alive message needs a higher one. Stale or duplicated gossip therefore cannot revive
/// a dead member or undo a refutation. There are two exceptions: a higher boot epoch at the same incarnation counts
/// as a restart, and at `incarnationMax` an equal incarnation refutes.
///
/// Ordinarily a member acks a ping and nothing changes. If node B's host fails, node A detects it like this:
///
/// ```text
/// A -> B    ping                       no ack within `probeTimeout`
/// A -> C    indirect ping              C pings B and returns a nack; A also pings B over TCP
/// A -> all  suspect B, incarnation 7   at the end of the probe interval
/// C -> all  suspect B, incarnation 7   C's own probe failed too, which shortens the `Suspicion`
/// A -> all  dead B, incarnation 7      the suspicion expired; each node emits `MembershipEvent.failed`
/// ```
///
/// Other failures are handled as follows:
///
/// - B was only slow: it receives the accusation and announces incarnation 8, which makes it alive again.
/// - A packet is lost: each broadcast is sent several times, and the periodic push/pull repairs remaining gaps.
/// - This node stalls: a late timer postpones its probes and suspicions, and a worse `healthScore` slows its probing.
/// - B's process crashes: the cluster layer can report that through `confirmDead`, which skips the suspicion.
/// - B restarts: its new boot epoch marks the new run, even if B was never declared dead. If B knows no members, the
///   others find it with rejoin probes (`DepartedMembers`). If its clock is behind, it raises its numbers
///   (`supersede`).
/// - The network is partitioned: each side declares the other dead and keeps calling `reconnectToDead`. When a
///   push/pull succeeds, the accused members refute and the sides merge. Gossip has no quorum, so both sides keep
///   running meanwhile.
/// - Two live nodes have the same name: the established node keeps it, and the other enters `Phase.refused`.
///
/// This type has no clock, socket or logger, so a simulation can replay it exactly. Every entry point takes the time,
/// updates the state and returns directives for `GossipShell`. `nextDeadline` says when to call `onTimer`.
struct GossipCore: Sendable {
    /// The settings that do not change while the node runs.
    struct Settings: Sendable {
        var name: String
        /// Where others reach this node.
        var address: NodeAddress
        /// Identifies this run of the node; sent in the tags. `GossipCore.bootEpoch` may become higher.
        var bootEpoch: UInt64
        var tags: [String: String] = [:]
        /// The first incarnation, in seconds since 1970, so that a restart supersedes all gossip about the previous
        /// run. `GossipCore+earlierStart` handles a clock that was set back.
        var incarnation: UInt32
        var profile: GossipProfile = .lan
        var seedCount = 0
        /// Members remembered from the previous run, which are probed immediately.
        var rememberedMembers: [RememberedMember] = []
        /// The largest UDP payload sent.
        var packetBytesMax = 1_400
        /// Whether to compress packets when that makes them smaller.
        var compresses = false
        /// True with a cluster key. All messages are then authenticated, so members may have any address.
        var allowsPublicAddresses = false
        var randomSeed: UInt64
        /// The maximum number of members in the table, in any state.
        var membersMax = 4_096
        /// The maximum number of dead members in the table.
        var deadMax = 256
        /// Whether to send rejoin probes. False in simulations that do not involve returning members.
        var sendsRejoinProbes = true
        /// False for plain SWIM, so that simulations can measure the effect of Lifeguard.
        var usesLifeguard = true
    }

    /// Whether this node takes part in the cluster.
    enum Phase: Equatable, Sendable {
        case running
        /// The node is announcing its leave. `deadAt` is when memberlist's dead message, which follows Serf's intent,
        /// is due; nil once it has been sent.
        case leaving(deadAt: NIODeadline?, until: NIODeadline)
        case left
        /// Another node already had this name.
        case refused
    }

    /// The highest valid incarnation. Higher ones are forged, and accepting one would leave the member no room to
    /// refute.
    static let incarnationMax: UInt32 = 0xf000_0000
    /// The limit for an incarnation taken from the clock. The clock may be years ahead, and the next run must be able
    /// to exceed the value.
    private static let firstIncarnationMax: UInt32 = 0xe000_0000
    static let nameBytesMax = 255
    /// The maximum number of remembered name conflicts. Further conflicts are not reported, since an attacker can forge
    /// any number of names.
    static let conflictsMax = 32

    let settings: Settings
    var profile: GossipProfile { self.settings.profile }
    var name: String { self.settings.name }
    var phase = Phase.running
    var bootEpoch: UInt64
    var incarnation: UInt32
    var meta: [UInt8]
    var tags: [String: String]

    private(set) var peers: [String: Peer] = [:]
    private(set) var aliveCount = 0
    private(set) var activeCount = 0
    private(set) var deadCount = 0
    var suspicions: [String: Suspicion] = [:]
    /// No suspicion ends before this time, as long as there are enough members to confirm the suspicions.
    var suspicionsUntil = NIODeadline.distantFuture
    /// Limits how often accusers are sent the messages that they missed.
    var corrections = WindowedRateLimit(limit: 32, in: .seconds(1))
    var probeList = ProbeList()
    var probes: [UInt32: Probe] = [:]
    var relayedPings: [UInt32: RelayedPing] = [:]
    var sequence: UInt32
    /// The maximum size of a response to the current packet; nil once one has been sent. The source address may be
    /// forged, so a packet gets one response of at most its own size, however many requests it contains.
    var responseBudget: Int?
    var healthScore = 0 {
        didSet { self.statistics.healthScore = self.healthScore }
    }

    var queue = BroadcastQueue()
    /// The current call has queued a broadcast.
    var hasFreshBroadcast = false
    /// The current call has queued a broadcast about this node itself.
    var hasOwnBroadcast = false
    var lastRound = NIODeadline.uptimeNanoseconds(0)
    /// When the last round with a broadcast about this node began.
    var lastOwnRound = NIODeadline.uptimeNanoseconds(0)

    /// The departed members that receive rejoin probes.
    var departedMembers: DepartedMembers
    /// The members that have left, and have not returned or been removed by an operator. Unlike `departedMembers`, they
    /// do not expire.
    var stopped: [RememberedMember] = []
    /// The rejoin probes that are awaiting a response, by sequence number.
    var rejoinProbes: [UInt32: RejoinProbe] = [:]
    /// Counts the changes that may have changed `rememberedMembers`.
    var rememberedMemberChanges = 0
    /// The last entries of members that an operator has removed, oldest first.
    var tombstones: [Peer] = []

    var streams: [StreamID: StreamPurpose] = [:]
    var lastStream: UInt64 = 0
    var seeds: [Seed]
    var hasReachedSeed: Bool = false
    /// Until this time, even seeds that respond are tried often. See `watchSeeds`.
    var seedsWatchedUntil: NIODeadline = .distantPast
    /// Whether another node's table has been merged, which means that other members know this run.
    var hasMergedPeerState = false
    /// Addresses of seeds that turned out to be this node itself.
    var ownAddresses: Set<NodeAddress> = []
    /// Whether other members may learn of this node. A node with seeds first checks whether its name is taken.
    var isAnnounced: Bool
    /// The address of another holder of this node's name, while it is being checked.
    var conflictCheck: NodeAddress?
    /// Another process with this node's name that did not respond.
    var previousRun: EarlierStart?
    /// The members that know this node's name at another address.
    var disowningPeers: Set<String> = []
    /// Processes that claim the name of a live member from another address, by that name.
    var claimants: [String: NameClaimant] = [:]
    /// The names with a conflict, and when each was reported.
    var conflicts: [String: NIODeadline] = [:]
    /// Serf's Lamport clock of member events.
    var lamportTime: UInt64 = 0
    /// The Lamport time of the last intent that this node sent about itself.
    var ownIntentTime: UInt64 = 0
    /// Serf's queries and user events.
    var serf = SerfState()

    var nextProbe: NIODeadline
    var nextGossip: NIODeadline?
    var nextPushPull: NIODeadline
    var nextReconnect: NIODeadline

    var generator: SeededGenerator
    var now: NIODeadline
    var directives: [Directive] = []
    var statistics = GossipStatistics()

    init(_ settings: Settings, now: NIODeadline) {
        self.settings = settings
        self.bootEpoch = settings.bootEpoch
        self.incarnation = max(1, min(settings.incarnation, Self.firstIncarnationMax))
        self.tags = settings.tags
        self.tags[Member.epochTag] = String(settings.bootEpoch)
        self.meta = SerfTags.encode(self.tags, bootEpoch: settings.bootEpoch)
        self.now = now
        var generator = SeededGenerator(seed: settings.randomSeed)
        self.sequence = UInt32.random(in: 1...UInt32.max / 2, using: &generator)
        self.seeds = (0..<settings.seedCount).map { _ in Seed(nextAttempt: now) }
        self.isAnnounced = settings.seedCount == 0 && settings.rememberedMembers.isEmpty
        // Rejoin probes use their own generator, so that departed members do not affect other random choices.
        self.departedMembers = DepartedMembers(
            interval: settings.profile.rejoinProbeInterval,
            randomSeed: ~settings.randomSeed
        )
        for remembered in settings.rememberedMembers where remembered.name != settings.name {
            self.departedMembers.add(remembered.name, at: remembered.address, now: now)
            if remembered.hasLeft { self.stopped.append(remembered) }
        }
        // Start each timer at a random point in its interval, so that nodes started together do not act together.
        self.nextProbe = now + settings.profile.probeInterval.scaled(.random(in: 0...1, using: &generator))
        self.nextPushPull = now + settings.profile.pushPullInterval.scaled(.random(in: 0.5...1.5, using: &generator))
        self.nextReconnect = now + settings.profile.reconnectInterval.scaled(.random(in: 0.5...1, using: &generator))
        self.generator = generator
    }

    // MARK: Entry points

    /// When `onTimer` is due; never, once this node has left.
    var nextDeadline: NIODeadline {
        switch self.phase {
        case .left, .refused: return .distantFuture
        case .running: break
        case .leaving(let deadAt, let until): return min(deadAt ?? until, until, self.nextGossip ?? until)
        }
        var next = min(self.nextProbe, self.nextPushPull, self.nextReconnect, self.departedMembers.nextRound)
        if let gossip = self.nextGossip { next = min(next, gossip) }
        for probe in self.probes.values { next = min(next, probe.nextDeadline) }
        for relay in self.relayedPings.values { next = min(next, relay.deadline) }
        if !self.suspicions.isEmpty { next = min(next, self.nextSuspicionEnd) }
        if let query = self.serf.running { next = min(next, query.nextDeadline) }
        for seed in self.seeds { if let attempt = seed.nextAttempt { next = min(next, attempt) } }
        return next
    }

    mutating func onTimer(now: NIODeadline) -> [Directive] {
        let due = self.nextDeadline
        self.now = now
        switch self.phase {
        case .left, .refused: return []
        case .leaving:
            self.continueLeaving()
            return self.finish()
        case .running: break
        }
        self.noticeLateness(since: due)
        self.continueProbes()
        self.expireRelayedPings()
        self.expireSuspicions()
        if self.nextProbe <= now { self.startProbes() }
        if self.nextPushPull <= now { self.startPushPull() }
        if self.nextReconnect <= now { self.reconnectToDead() }
        if self.departedMembers.nextRound <= now { self.sendRejoinProbes() }
        self.attemptSeeds()
        self.continueQuery()
        if let gossip = self.nextGossip, gossip <= now { self.gossip() }
        return self.finish()
    }

    mutating func onPacket(_ bytes: [UInt8], from source: NodeAddress, now: NIODeadline) -> [Directive] {
        self.now = now
        self.statistics.packetsReceived += 1
        self.statistics.bytesReceived += bytes.count
        guard self.phase != .left, self.phase != .refused else { return [] }
        self.responseBudget = bytes.count
        do throws(WireError) {
            let packet = try PacketCodec.decode(bytes)
            self.statistics.malformed += packet.malformedParts
            for message in packet.messages { self.onMessage(message, from: source) }
        } catch .limitExceeded {
            self.statistics.oversized += 1
        } catch {
            self.statistics.malformed += 1
        }
        return self.finish()
    }

    /// Replaces this node's tags and tells everyone.
    ///
    /// - Returns: nil, with nothing changed, if the encoded tags exceed `SerfTags.bytesMax`.
    mutating func setTags(_ tags: [String: String], now: NIODeadline) -> [Directive]? {
        self.now = now
        let meta = SerfTags.encode(tags, bootEpoch: self.bootEpoch)
        guard meta.count <= SerfTags.bytesMax else { return nil }
        guard meta != self.meta, self.phase != .refused else { return [] }
        self.tags = SerfTags.decode(meta)
        self.meta = meta
        self.raiseIncarnation(above: self.incarnation)
        return self.finish()
    }

    /// Declares a member dead on external evidence, such as a refused connection to its link port, and broadcasts that.
    /// A member that is still alive refutes it like any other accusation.
    ///
    /// - Parameter bootEpoch: The run that the evidence concerns; other runs are unaffected. nil matches any run.
    mutating func confirmDead(_ name: String, bootEpoch: UInt64?, now: NIODeadline) -> [Directive] {
        self.now = now
        guard let peer = self.peers[name], peer.isActive, bootEpoch == nil || peer.bootEpoch == bootEpoch else {
            return []
        }
        self.merge(dead: Accusation(incarnation: peer.incarnation, node: name, from: self.name))
        if var dead = self.peers[name], dead.state == .dead {
            dead.isProvenDead = true
            self.store(dead)
        }
        return self.finish()
    }

    /// All known members: this node first, then the others sorted by name.
    var members: [Member] {
        [self.localMember] + self.peers.values.map(\.member).sorted { $0.name < $1.name }
    }

    var localMember: Member {
        Member(
            name: self.name,
            address: self.settings.address.host,
            port: Int(self.settings.address.port),
            state: self.phase == .running ? .alive : .left,
            incarnation: self.incarnation,
            tags: self.tags,
            bootEpoch: self.bootEpoch,
            isLocal: true
        )
    }

    // MARK: Shared helpers

    /// Completes an entry point and returns its directives. All broadcasts caused by one input are gossiped together.
    mutating func finish() -> [Directive] {
        if self.hasFreshBroadcast {
            self.scheduleGossip()
            self.hasFreshBroadcast = false
            self.hasOwnBroadcast = false
        }
        defer { self.directives = [] }
        return self.directives
    }

    /// Puts a new or changed peer into the table, and updates the member counts.
    mutating func store(_ peer: Peer) {
        let known = self.peers.updateValue(peer, forKey: peer.name)
        self.uncount(known)
        if known?.isActive != peer.isActive || known?.address != peer.address { self.onPresenceChanged(peer) }
        if known?.state == .dead, peer.state == .left { self.rememberedMemberChanges += 1 }
        if known?.state != peer.state || known?.address != peer.address { self.updateStopped(peer) }
        if known?.state == .alive, peer.state != .alive { self.watchSeeds() }
        if peer.state == .alive { self.aliveCount += 1 }
        if peer.isActive { self.activeCount += 1 }
        if peer.state == .dead { self.deadCount += 1 }
    }

    /// Handles a member that has joined, departed or changed its address.
    private mutating func onPresenceChanged(_ peer: Peer) {
        self.rememberedMemberChanges += 1
        if peer.isActive {
            self.departedMembers.remove(peer.name, or: peer.address)
        } else if peer.bootEpoch != nil, self.settings.sendsRejoinProbes {
            self.departedMembers.add(peer.name, at: peer.address, now: self.now)
        }
    }

    mutating func forget(_ name: String) {
        self.uncount(self.peers.removeValue(forKey: name))
        self.departedMembers.remove(name)
        self.rememberedMemberChanges += 1
        self.suspicions[name] = nil
        self.claimants[name] = nil
        self.disowningPeers.remove(name)
        self.probeList.remove(name)
    }

    private mutating func uncount(_ peer: Peer?) {
        guard let peer else { return }
        if peer.state == .alive { self.aliveCount -= 1 }
        if peer.isActive { self.activeCount -= 1 }
        if peer.state == .dead { self.deadCount -= 1 }
    }

    /// Active members, this node included.
    var clusterSize: Int { self.activeCount + 1 }

    var isSmallCluster: Bool { self.clusterSize <= GossipProfile.allPeersMax }

    func isAllowed(_ address: NodeAddress) -> Bool {
        self.settings.allowsPublicAddresses || address.isPrivate
    }

    var ownAlive: Alive {
        Alive(
            incarnation: self.incarnation,
            node: self.name,
            address: self.settings.address.bytes,
            port: self.settings.address.port,
            meta: self.meta,
            versions: VersionVector.own.bytes
        )
    }

    /// Raises this node's incarnation above `other` and broadcasts the new value.
    mutating func raiseIncarnation(above other: UInt32) {
        self.incarnation = min(max(self.incarnation, other), Self.incarnationMax - 1) + 1
        self.broadcast(.member(self.name), GossipMessage.alive(self.ownAlive).encoded())
        self.hasOwnBroadcast = true
    }

    mutating func broadcast(_ subject: BroadcastQueue.Subject, _ bytes: [UInt8]) {
        self.queue.enqueue(subject, bytes)
        self.hasFreshBroadcast = true
    }

    /// Records a failure that may be this node's own fault. With a worse score, the node probes less often and waits
    /// longer for acks.
    mutating func worsenHealth(by amount: Int) {
        guard self.settings.usesLifeguard else { return }
        self.healthScore = min(self.healthScore + amount, GossipProfile.healthScoreMax)
    }

    mutating func emit(_ event: MembershipEvent) {
        self.directives.append(.event(event))
    }

    mutating func notice(_ notice: Notice) {
        self.directives.append(.notice(notice))
    }

    /// Handles a late timer, which means that this process was stalled. It could not receive meanwhile, so probes and
    /// suspicions are postponed by the delay. Those that began after the timer was due are postponed only by their age.
    private mutating func noticeLateness(since due: NIODeadline) {
        let lateness = self.now - due
        guard self.settings.usesLifeguard, lateness >= self.profile.probeTimeout.scaled(0.5) else { return }
        self.statistics.starvations += 1
        self.worsenHealth(by: 1)
        for (key, suspicion) in self.suspicions {
            self.suspicions[key]?.postpone(by: self.now - max(due, suspicion.start))
        }
        for (key, probe) in self.probes {
            self.probes[key]?.postpone(by: self.now - max(due, probe.sentAt))
        }
        self.notice(.starved(milliseconds: lateness.nanoseconds / 1_000_000))
    }
}

extension TimeAmount {
    func scaled(_ factor: Double) -> TimeAmount { .nanoseconds(Int64(Double(self.nanoseconds) * factor)) }
}
