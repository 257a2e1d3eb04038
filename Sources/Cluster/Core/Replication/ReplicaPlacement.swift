import DunlinClusterTypes
package import NIOCore

/// Chooses a node's replica nodes among the other members.
///
/// The members of each zone are ranked by a hash of their names. A node prefers those with its own rank in other zones,
/// and then the next ones in its own zone. Zones of equal size therefore give every node the same number of replicas.
package struct ReplicaPlacement: Sendable {
    /// Another member, as the primary knows it.
    package struct Member: Hashable, Sendable {
        package var name: String
        package var epoch: UInt64 = 0
        /// The boot epoch of the process that last used the member's data directory; nil if the member has started
        /// without data.
        package var previousEpoch: UInt64?
        package var zone: String?
        package var isLinked: Bool
        package var hasReplicas: Bool
        package var isDraining: Bool
        /// Whether the member has a data directory.
        package var hasStorage: Bool

        package init(
            name: String,
            zone: String? = nil,
            isLinked: Bool = true,
            hasReplicas: Bool = true,
            isDraining: Bool = false,
            hasStorage: Bool = true
        ) {
            self.name = name
            self.zone = zone
            self.isLinked = isLinked
            self.hasReplicas = hasReplicas
            self.isDraining = isDraining
            self.hasStorage = hasStorage
        }
    }

    /// How long a better choice must persist before it is used, unless it adds a zone. Changes are delayed because a
    /// new replica requires a full transfer.
    package static let changeTime = TimeAmount.seconds(30)
    /// How long a member ranks last after it has failed as a replica node. This is also the longest pause before the
    /// member is asked again.
    package static let avoidTime = TimeAmount.seconds(30)
    /// How soon a member is asked again if it has refused before receiving any data.
    private static let retryTime: TimeAmount = .seconds(2)
    /// The pause after a wasted transfer is at most this multiple of the transfer's duration.
    private static let pausePerTransferTime: Int64 = 10
    /// A member's refusal counts as a repetition if it comes within this time of the end of the previous pause.
    private static let repetitionTime: TimeAmount = .minutes(5)

    private struct Refusal: Sendable {
        var until: NIODeadline
        /// The longest pause after the next wasted transfer.
        var backoff: TimeAmount = .seconds(1)
    }

    private let primary: Member
    private let count: Int
    package private(set) var chosen: [String] = []
    private var members: [Member] = []
    private var better: (names: [String], since: NIODeadline)?
    private var unresponsive: [String: NIODeadline] = [:]
    private var refusing: [String: Refusal] = [:]

    /// - Parameter count: the configured number of replicas.
    package init(primary: Member, count: Int) {
        self.primary = primary
        self.count = count
    }

    /// Whether a member may still hold the replicas that it had at the last call of `onMembers`.
    func retainsReplicas(_ member: Member) -> Bool {
        self.members.contains { $0.name == member.name && [member.epoch, member.previousEpoch].contains($0.epoch) }
    }

    /// Sets the list of all other live members, in any order. Call it whenever one of them has changed.
    package mutating func onMembers(_ members: [Member], now: NIODeadline) {
        // A restarted member may accept replicas again, so its failures are forgotten even if it was never seen to be
        // absent.
        let epochs = Dictionary(self.members.map { ($0.name, $0.epoch) }) { $1 }
        let unchanged = Set(members.filter { epochs[$0.name] == $0.epoch }.map(\.name))
        self.members = self.ranked(members)
        self.refusing = self.refusing.filter { unchanged.contains($0.key) }
        self.unresponsive = self.unresponsive.filter { unchanged.contains($0.key) }
        self.choose(now)
    }

    /// A member has failed as a replica node. Depending on the reason, it may be chosen again at once.
    ///
    /// - Parameter hadData: the member had stored part of the replica, which must now be transferred again.
    package mutating func onGivenUp(
        _ name: String,
        _ ending: ReplicaSender.Ending,
        hadData: Bool = false,
        now: NIODeadline
    ) {
        switch ending {
        case .unresponsive: self.unresponsive[name] = now
        case .refused(.unwilling): self.refusing[name] = Refusal(until: now + Self.avoidTime)
        case .refused(let reason) where !reason.canBeFilled:
            var refusal: Refusal = self.refusing[name] ?? Refusal(until: now)
            // Limit the pause in proportion to the wasted transfer's duration. A quick transfer is cheap to repeat, and
            // a long pause would leave a two-node cluster without a replica after the fault is fixed.
            let justified: TimeAmount = max(Self.retryTime, (now - refusal.until) * Self.pausePerTransferTime)
            let pause: TimeAmount = hadData ? min(refusal.backoff, justified) : Self.retryTime
            refusal.until = now + pause
            if hadData { refusal.backoff = min(pause * 2, Self.avoidTime) }
            self.refusing[name] = refusal
            self.unresponsive[name] = now
        case .refused, .missingBatch, .dismissed: break
        }
        self.chosen.removeAll { $0 == name }
        self.choose(now)
    }

    /// Reviews the choice of replica nodes. Call this method at regular intervals, because a better choice takes effect
    /// only after `changeTime`.
    package mutating func onTime(_ now: NIODeadline) {
        self.choose(now)
    }

    private mutating func choose(_ now: NIODeadline) {
        self.unresponsive = self.unresponsive.filter { now - $0.value < Self.avoidTime }
        self.refusing = self.refusing.filter { now - $0.value.until < Self.repetitionTime }
        let fitting = self.members.filter(self.fits)
        // A replica node stays chosen while its link is briefly down. If the outage lasts, its `ReplicaSender` gives
        // up.
        self.chosen.removeAll { name in !fitting.contains { $0.name == name } }
        let ready: [Member] = fitting.filter { (member: Member) -> Bool in
            let isRefusing: Bool = now < self.refusing[member.name]?.until ?? now
            return !isRefusing && (member.isLinked || self.chosen.contains(member.name))
        }
        let ordered =
            self.spread(ready.filter { self.unresponsive[$0.name] == nil })
            + ready.filter { self.unresponsive[$0.name] != nil }
        let best = ordered.prefix(self.count).map(\.name)
        for name in best where self.chosen.count < self.count && !self.chosen.contains(name) {
            self.chosen.append(name)
        }
        if self.zoneCount(of: best) > self.zoneCount(of: self.chosen) { self.chosen = best }
        guard Set(best) != Set(self.chosen) else {
            self.better = nil
            return
        }
        guard let better = self.better, better.names == best else {
            self.better = (best, now)
            return
        }
        guard now - better.since >= Self.changeTime else { return }
        self.chosen = best
        self.better = nil
    }

    /// Whether the primary can begin automatic replication.
    package func allowsReplication(_ members: [Member]) -> Bool {
        members.contains { self.canHold($0) && $0.isLinked }
    }

    /// Whether any member that is not stopping could hold a replica.
    package func hasCandidate(among members: [Member]) -> Bool { members.contains(where: self.fits) }

    /// Whether the same number of replicas could span more zones than the replicas on the named members do.
    package func couldSpanMoreZones(than names: [String]) -> Bool {
        let possible: Int = self.zoneCount(of: self.members.filter(self.fits).map(\.name))
        return self.zoneCount(of: names) < min(possible, names.count, self.count)
    }

    /// The number of zones that the named members are in, not counting the primary's zone.
    private func zoneCount(of names: [String]) -> Int {
        Set(self.members.lazy.filter { $0.zone != self.primary.zone && names.contains($0.name) }.map(\.zone)).count
    }

    private func fits(_ member: Member) -> Bool { self.canHold(member) && !member.isDraining }

    private func canHold(_ member: Member) -> Bool {
        member.hasReplicas && (member.hasStorage || !self.primary.hasStorage)
    }

    /// Reorders the members so that one from each zone other than the primary's precedes all the rest.
    private func spread(_ members: [Member]) -> [Member] {
        var zones: Set = [self.primary.zone]
        let first = members.filter { zones.insert($0.zone).inserted }
        return first + members.filter { !first.contains($0) }
    }

    /// The members in the order in which they are preferred.
    private func ranked(_ members: [Member]) -> [Member] {
        let own = Self.rankKey(self.primary)
        // Draining members keep their ranks, so that the other replicas stay in place.
        let sorted = members.filter(self.canHold).sorted { Self.rankKey($0) < Self.rankKey($1) }
        var zones = Dictionary(grouping: sorted) { $0.zone ?? "" }
        let ownZone = self.primary.zone ?? ""
        let neighbors = zones.removeValue(forKey: ownZone) ?? []
        let rank = neighbors.count { Self.rankKey($0) < own }
        let others = zones.sorted { $0.key < $1.key }.map { $0.value.rotated(by: rank) }
            .rotated(by: zones.keys.count { $0 < ownZone } + rank)
        let rounds = (0..<(others.map(\.count).max() ?? 0)).map { round in
            others.compactMap { $0.dropFirst(round).first }
        }
        return rounds.flatMap(\.self) + neighbors.rotated(by: rank)
    }

    private static func rankKey(_ member: Member) -> (UInt64, String) {
        (Array(member.name.utf8).withUnsafeBytes { StableHash.hash($0) }, member.name)
    }
}

extension Array {
    fileprivate func rotated(by offset: Int) -> [Element] { self.indices.map { self[($0 + offset) % self.count] } }
}
