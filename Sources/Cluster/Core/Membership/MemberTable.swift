package import DunlinClusterTypes
package import NIOCore

/// Everything that a node knows about the other members, and the rules for when a member counts as gone.
///
/// A member is *present* while it is a peer of the links (`isPeer`): from when gossip reports it alive until gossip
/// reports that it has failed or left. It is then *absent*, and may return with copies of sessions. The node keeps four
/// things for it, each for as long as it is needed. The member is *gone* when all four have ended.
///
/// 1. **A recent absence** makes sessions keep their histories and, unless the member left gracefully, makes the
///    cluster unhealthy. It ends after 24 hours.
/// 2. **A durable record** exists if the member has a data directory. It makes the broker keep histories, retained
///    deletions and ended sessions. It has no time limit.
/// 3. **An active roster entry** makes the outbox store messages for the member. It ends when the member is *released*,
///    because it has no persistent subscriptions or its sessions were adopted. If the replica may have lacked sessions,
///    `RosterKeeper` delays the release until the outbox reaches a limit.
/// 4. **A register entry** reports the absence to the operator (`MemberAbsence`). It has no time limit, but names the
///    member's replacement once the member is released.
///
/// A member that returns ends its absence, and the operator ends all four by forgetting it. A graceful departure is
/// noted in each, but ends only the roster entry of a member without persistent subscriptions.
///
/// | part | stored as | sent as |
/// |---|---|---|
/// | recent absences | not stored | `AbsentMember` |
/// | durable records | `MemberRecords` | only the retired directories |
/// | roster | `rosterText` | `OutboxReport` |
/// | register | `MemberRecords` | `MemberRegister` |
///
/// Peers report each part separately, so the parts can disagree for a while. At startup, the members that gossip has
/// stored for rejoining (`KnownMember`) are presumed to be absent. Whether an absent member's *process* is dead is a
/// separate question, which `PromotionCore` answers.
///
/// A value without I/O or clock. `MemberKeeper` and `RosterKeeper` drive it.
package struct MemberTable: Sendable {
    /// The maximum number of durable records, retired directories and inactive roster entries. The oldest are dropped.
    package static let countMax: Int = 256
    private static let recentTime: TimeAmount = .hours(24)

    private var recent: [String: (until: NIODeadline, hasLeft: Bool, isPresumed: Bool)] = [:]
    /// The members that had left before this process started, and have not linked since.
    private var storedDepartures: Set<String> = []
    package private(set) var durable: [String: MemberRecords.Record] = [:]
    /// The data directories with which no new process may link.
    package private(set) var retired: [RetiredDirectory] = []
    package private(set) var roster: [String: RosterEntry] = [:]
    package var register: MemberRegister = MemberRegister()

    package init() {}

    // MARK: Who is absent

    package var hasRecentAbsence: Bool { !self.recent.isEmpty }

    var hasRecentFailure: Bool { self.recent.values.contains { !$0.hasLeft } }

    func isRecentlyAbsent(_ name: String) -> Bool { self.recent[name] != nil }

    package func absentDurable(isPeer: (String) -> Bool) -> [String: MemberRecords.Record] {
        self.durable.filter { !isPeer($0.key) }
    }

    /// Whether a member may return with old copies of sessions, so that their histories are still needed.
    package func expectsReturn(isPeer: (String) -> Bool) -> Bool {
        self.hasRecentAbsence || !self.durable.keys.allSatisfy(isPeer)
    }

    /// The absent members that are active or released, which this node reports to its peers.
    package func absentRoster(isPeer: (String) -> Bool) -> [RosterEntry] {
        self.sortedRoster.filter { $0.state != .idle && !isPeer($0.node.name) }
    }

    /// The absent members that may have persistent sessions, although the roster does not say so.
    package func unreported(isPeer: (String) -> Bool) -> [NodeID] {
        self.register.entries.compactMap { name, entry in
            let isKnown: Bool = isPeer(name) || self.roster[name]?.state ?? .idle != .idle
            return isKnown || entry.hasLeft || entry.isForgotten ? nil : NodeID(name: name, epoch: entry.epoch)
        }
    }

    package func isRetired(_ directory: DataDirectoryID, usedBy process: NodeID) -> Bool {
        let entries: [RetiredDirectory] = self.retired.filter { $0.id == directory.value }
        return !entries.isEmpty && !entries.contains { $0.epoch == process.epoch }
    }

    package func isOtherDirectory(_ directory: DataDirectoryID?, of name: String) -> Bool {
        guard let directory, let known: UInt64 = self.durable[name]?.directory else { return false }
        return !directory.continues(known)
    }

    // MARK: A member arrives

    package mutating func onLinkUp(_ name: String) {
        self.storedDepartures.remove(name)
        self.recent[name] = nil
    }

    /// A linked member has reported whether it has a data directory. Call it before `onStoresSessions`, while the
    /// roster still describes the member's previous process.
    package mutating func onReport(from node: NodeID, isDurable: Bool, directory: DataDirectoryID?, ownEpoch: UInt64) {
        var record = self.durable[node.name] ?? MemberRecords.Record(epoch: node.epoch, ownEpoch: ownEpoch)
        if let directory { self.register.onDirectoryInUse(directory, by: node.name) }
        if let id: UInt64 = record.directory, !isDurable || self.isOtherDirectory(directory, of: node.name) {
            let process = NodeID(name: node.name, epoch: record.epoch)
            self.register.onDirectoryReplaced(id, of: process, hadSessions: self.roster[node.name]?.state == .active)
            record.replaced = RetiredDirectory(id: id, epoch: record.epoch)
        }
        (record.epoch, record.ownEpoch) = (node.epoch, ownEpoch)
        (record.directory, record.hasLeft) = (directory?.value, false)
        if isDurable, self.durable[node.name] == nil, self.durable.count >= Self.countMax,
            let oldest = self.durable.min(by: {
                ($0.value.ownEpoch, $0.value.epoch) < ($1.value.ownEpoch, $1.value.epoch)
            })
        {
            self.durable[oldest.key] = nil
        }
        self.durable[node.name] = isDurable ? record : nil
    }

    /// A linked member has a data directory or replicas.
    package mutating func onStoresSessions(_ node: NodeID) {
        self.roster[node.name] = RosterEntry(node, .active)
    }

    // MARK: A member goes

    mutating func onAbsent(_ name: String, now: NIODeadline) {
        self.recent[name] = (until: now + Self.recentTime, hasLeft: false, isPresumed: false)
    }

    /// A member had no persistent subscriptions when its links were closed.
    package mutating func onIdle(_ name: String) {
        if self.roster[name]?.state == .active { self.roster[name]?.state = .idle }
    }

    package mutating func onLeft(_ node: NodeID, now: NIODeadline) {
        self.recent[node.name] = (until: now + Self.recentTime, hasLeft: true, isPresumed: false)
        self.durable[node.name]?.hasLeft = true
        self.register.onLeft(node.name)
        if self.roster[node.name]?.state == .idle { self.learn(RosterEntry(node, .released)) }
    }

    /// The operator states that a member will not return. The outbox releases it afterwards, once the promotion of its
    /// replica has begun.
    package mutating func onForgotten(_ name: String) {
        self.recent[name] = nil
        self.register.onForgotten(name)
        guard let record: MemberRecords.Record = self.durable.removeValue(forKey: name) else { return }
        if let replaced: RetiredDirectory = record.replaced { self.retire(replaced) }
        if let id: UInt64 = record.directory { self.retire(RetiredDirectory(id: id, epoch: record.epoch)) }
    }

    mutating func onTime(_ now: NIODeadline) {
        self.recent = self.recent.filter { $0.value.until > now }
    }

    /// Retires the replaced directories whose sessions were recovered.
    ///
    /// - Parameter isEstablished: whether a member's new directory has been in use for a long time. Until then, the
    ///   previous one may merely have failed to mount, and may return with messages that an old replica lacked.
    package mutating func retireRecovered(
        by failovers: [String: LinkHello.FailoverRecord],
        isEstablished: (String) -> Bool
    ) {
        for (name, record) in self.durable {
            guard let replaced: RetiredDirectory = record.replaced, let failover = failovers[name],
                failover.epoch == replaced.epoch && !failover.mayBeStale || isEstablished(name)
            else { continue }
            self.durable[name]?.replaced = nil
            self.retire(replaced)
        }
    }

    private mutating func retire(_ directory: RetiredDirectory) {
        if !self.retired.contains(directory) { self.retired = self.retired.suffix(Self.countMax - 1) + [directory] }
    }

    // MARK: Reports from peers and from storage

    /// Adds an absence that this process has not observed itself. A known one is replaced only if it was presumed.
    ///
    /// - Parameter isPresumed: the age is unknown. Such an absence is not sent to peers.
    /// - Returns: whether the absence was added.
    mutating func learn(_ member: AbsentMember, isPresumed: Bool, now: NIODeadline) -> Bool {
        if isPresumed, member.hasLeft { self.storedDepartures.insert(member.name) }
        let hasRoom: Bool = self.recent.count < AbsentMember.countMax
        let remaining: TimeAmount = Self.recentTime - TimeAmount.seconds(Int64(member.ageSeconds))
        guard self.recent[member.name]?.isPresumed ?? hasRoom, remaining > .zero else { return false }
        self.recent[member.name] = (until: now + remaining, hasLeft: member.hasLeft, isPresumed: isPresumed)
        return true
    }

    /// Applies a report about a member that is not linked. The higher boot epoch wins, and then the later state.
    package mutating func learn(_ news: RosterEntry) {
        if let known: RosterEntry = self.roster[news.node.name],
            (known.node.epoch, known.state.rawValue) >= (news.node.epoch, news.state.rawValue)
        {
            return
        }
        self.roster[news.node.name] = news
        let inactive: [NodeID] = self.roster.values.filter { $0.state != .active }.map(\.node)
        for node in inactive.sorted(by: { $0.epoch > $1.epoch }).dropFirst(Self.countMax) {
            self.roster[node.name] = nil
        }
    }

    /// Adds a peer's retired directories. Nothing is added once this node's list is full, so that two nodes cannot
    /// displace each other's entries forever.
    package mutating func learn(_ directories: [RetiredDirectory], isPeer: (String) -> Bool) {
        for directory in directories where !self.retired.contains(directory) && self.retired.count < Self.countMax {
            self.retired.append(directory)
            self.durable = self.durable.filter { $0.value.directory != directory.id || isPeer($0.key) }
        }
    }

    package mutating func restore(_ records: MemberRecords, ownName: String) {
        (self.durable, self.retired) = (records.members, records.retired)
        self.durable[ownName] = nil
        if let register: MemberRegister = records.register { self.register.merge(register, ownName: ownName) }
    }

    // MARK: Stored and transmitted forms

    /// The most recent absences. Their ages are rounded up, so that passing them on does not prolong them.
    package func recentAbsences(at now: NIODeadline) -> [AbsentMember] {
        var members: [AbsentMember] = []
        for (name, absence) in self.recent where absence.until > now && !absence.isPresumed {
            let age: TimeAmount = Self.recentTime - (absence.until - now)
            let seconds: Int64 = (age.nanoseconds + 999_999_999) / 1_000_000_000
            members.append(AbsentMember(name: name, ageSeconds: UInt32(clamping: seconds), hasLeft: absence.hasLeft))
        }
        members.sort { ($0.ageSeconds, $0.name) < ($1.ageSeconds, $1.name) }
        return Array(members.prefix(AbsentMember.countMax))
    }

    /// The members that left before this process started. This node may have forgotten their failovers when it
    /// restarted.
    package var earlierDepartures: [AbsentMember] {
        let names: [String] = Array(self.storedDepartures.sorted().prefix(AbsentMember.countMax))
        return names.map { AbsentMember(name: $0, ageSeconds: AbsentMember.unknownAge, hasLeft: true) }
    }

    package var sortedRoster: [RosterEntry] { self.roster.values.sorted { $0.node < $1.node } }

    package var rosterText: String { self.sortedRoster.map(\.line).joined(separator: "\n") }
}
