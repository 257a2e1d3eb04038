internal import NIOCore

/// The departed members that may return at any moment, and the schedule of their rejoin probes. A rejoin probe (`Call`)
/// is a ping to the member's last address.
///
/// A restarted node may know no other member, so the others must find it before it serves clients. They share the
/// probing, so that the load on an address does not grow with the cluster.
struct Absentees: Sendable {
    struct Absentee: Equatable, Sendable {
        let name: String
        let address: NodeAddress
        /// When the member departed. For a member remembered from before this node's restart, when this node started.
        let since: NIODeadline
    }

    /// The members to probe in one round.
    struct Round: Equatable, Sendable {
        var called: [Absentee] = []
        /// Whether the probes use TCP. Some rounds do, for networks that block UDP.
        var isOverStream = false
    }

    static let countMax = 64
    /// A process restarts within seconds and a host within minutes. After this time, a member is probed less often.
    static let calledOftenFor = TimeAmount.minutes(10)
    static let calledFor = TimeAmount.hours(1)
    private static let rareInterval = TimeAmount.seconds(1)
    /// The number of probes that each departed member should receive per interval, from the whole cluster.
    private static let callsWanted = 2.0
    private static let callsOfRoundMax = 4
    private static let roundsPerStream = 10

    /// In order of departure.
    private(set) var all: [Absentee] = []
    private(set) var nextRound = NIODeadline.distantFuture
    private let interval: TimeAmount
    private var rounds = 0
    private var generator: SeededGenerator

    /// - Parameter interval: The time between two rounds.
    init(interval: TimeAmount, randomSeed: UInt64) {
        self.interval = interval
        self.generator = SeededGenerator(seed: randomSeed)
    }

    subscript(name: String) -> Absentee? { self.all.first { $0.name == name } }

    mutating func add(_ name: String, at address: NodeAddress, now: NIODeadline) {
        self.all.removeAll { $0.name == name }
        if self.all.count == Self.countMax { self.all.removeFirst() }
        self.all.append(Absentee(name: name, address: address, since: now))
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
    /// - Parameter callers: The number of members that send rejoin probes, including this node.
    mutating func takeRound(callers: Int, now: NIODeadline) -> Round {
        self.all.removeAll { now - $0.since >= Self.calledFor }
        guard let latest = self.all.last else {
            self.nextRound = .distantFuture
            return Round()
        }
        let rare = max(self.interval, Self.rareInterval)
        let distance = now - latest.since < Self.calledOftenFor ? self.interval : rare
        self.nextRound = now + distance.scaled(.random(in: 0.75...1.25, using: &self.generator))
        self.rounds += 1
        let share = min(1, Self.callsWanted / Double(max(1, callers)))
        let rareShare = share * Double(distance.nanoseconds) / Double(rare.nanoseconds)
        var called: [Absentee] = []
        for absentee in self.all {
            let isRare = now - absentee.since >= Self.calledOftenFor
            if .random(in: 0..<1, using: &self.generator) < (isRare ? rareShare : share) { called.append(absentee) }
        }
        if called.count > Self.callsOfRoundMax {
            // The member that departed last is the most likely to have returned.
            let last = called.removeLast()
            called.shuffle(using: &self.generator)
            called = called.prefix(Self.callsOfRoundMax - 1) + [last]
        }
        return Round(called: called, isOverStream: self.rounds % Self.roundsPerStream == 0)
    }
}
