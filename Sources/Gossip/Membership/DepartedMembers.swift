internal import NIOCore

/// The departed members that may return at any moment, and the schedule of their rejoin probes. A rejoin probe
/// (`RejoinProbe`) is a ping to the member's last address.
///
/// A restarted node may know no other member, so the others must find it before it serves clients. They share the
/// probing, so that the load on an address does not grow with the cluster.
struct DepartedMembers: Sendable {
    struct DepartedMember: Equatable, Sendable {
        let name: String
        let address: NodeAddress
        /// When the member departed. For a member remembered from before this node's restart, when this node started.
        let since: NIODeadline
    }

    /// The members to probe in one round.
    struct Round: Equatable, Sendable {
        var targets: [DepartedMember] = []
        /// Whether the probes use TCP. Some rounds do, for networks that block UDP.
        var isOverStream = false
    }

    static let countMax = 64
    /// A process restarts within seconds and a host within minutes. After this time, a member is probed less often.
    static let frequentProbePeriod = TimeAmount.minutes(10)
    static let probePeriod = TimeAmount.hours(1)
    private static let rareInterval = TimeAmount.seconds(1)
    /// The number of probes that each departed member should receive per interval, from the whole cluster.
    private static let probesPerMember = 2.0
    private static let probesPerRoundMax = 4
    private static let roundsPerStream = 10

    /// The departed members, in order of departure.
    private(set) var all: [DepartedMember] = []
    private(set) var nextRound = NIODeadline.distantFuture
    private let interval: TimeAmount
    private var rounds = 0
    private var generator: SeededGenerator

    /// - Parameter interval: The time between two rounds.
    init(interval: TimeAmount, randomSeed: UInt64) {
        self.interval = interval
        self.generator = SeededGenerator(seed: randomSeed)
    }

    subscript(name: String) -> DepartedMember? { self.all.first { $0.name == name } }

    mutating func add(_ name: String, at address: NodeAddress, now: NIODeadline) {
        self.all.removeAll { $0.name == name }
        if self.all.count == Self.countMax { self.all.removeFirst() }
        self.all.append(DepartedMember(name: name, address: address, since: now))
        self.nextRound = min(self.nextRound, now + self.interval)
    }

    mutating func remove(_ name: String) {
        self.all.removeAll { $0.name == name }
    }

    /// Removes a member that has returned, and any member whose address it now uses, since nothing would respond to the
    /// old name there.
    mutating func remove(_ name: String, or address: NodeAddress) {
        self.all.removeAll { $0.name == name || $0.address == address }
    }

    /// Begins a round.
    ///
    /// - Parameter probers: The number of members that send rejoin probes, including this node.
    mutating func takeRound(probers: Int, now: NIODeadline) -> Round {
        self.all.removeAll { now - $0.since >= Self.probePeriod }
        guard let latest = self.all.last else {
            self.nextRound = .distantFuture
            return Round()
        }
        let rare = max(self.interval, Self.rareInterval)
        let delay = now - latest.since < Self.frequentProbePeriod ? self.interval : rare
        self.nextRound = now + delay.scaled(.random(in: 0.75...1.25, using: &self.generator))
        self.rounds += 1
        let share = min(1, Self.probesPerMember / Double(max(1, probers)))
        let rareShare = share * Double(delay.nanoseconds) / Double(rare.nanoseconds)
        var targets: [DepartedMember] = []
        for departed in self.all {
            let isRare = now - departed.since >= Self.frequentProbePeriod
            if .random(in: 0..<1, using: &self.generator) < (isRare ? rareShare : share) { targets.append(departed) }
        }
        if targets.count > Self.probesPerRoundMax {
            // The member that departed last is the most likely to have returned.
            let last = targets.removeLast()
            targets.shuffle(using: &self.generator)
            targets = targets.prefix(Self.probesPerRoundMax - 1) + [last]
        }
        return Round(targets: targets, isOverStream: self.rounds % Self.roundsPerStream == 0)
    }
}
