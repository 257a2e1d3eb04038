/// The room that a node lacks.
package struct RoomDemand: Codable, Equatable, Sendable {
    /// How many new sessions exceed the session limit.
    var sessions: Int = 0
    /// How many bytes of queued messages must be deleted.
    var bytes: Int = 0
    /// How long the client that lacks those bytes has been offline itself, in milliseconds.
    var absence: UInt64 = 0

    package var isEmpty: Bool { self.sessions == 0 && self.bytes == 0 }
}

/// A summary of a node's abandoned sessions. Absences are in milliseconds, and 0 if there is no such session.
package struct RoomSupply: Codable, Equatable, Sendable {
    var sessions: Int = 0
    var longestAbsence: UInt64 = 0
    /// The longest absence of a session whose end would free disk space.
    var longestAbsenceWithMessages: UInt64 = 0
    /// The size of their queues.
    var bytes: Int = 0

    mutating func add(absence: UInt64, bytes: Int) {
        self.sessions += 1
        self.bytes += bytes
        self.longestAbsence = max(self.longestAbsence, absence)
        if bytes > 0 { self.longestAbsenceWithMessages = max(self.longestAbsenceWithMessages, absence) }
    }
}

/// Decides when abandoned sessions end. `AbandonedSessions` explains the mechanism.
///
/// The type does no I/O and reads no clock. All times are in milliseconds, by the broker's clock.
struct RoomPlanner: Sendable {
    /// An abandoned session.
    struct Candidate: Sendable {
        let clientID: ClientID
        let location: SessionShardMap.Location
        let absence: UInt64
        let bytes: Int
    }

    /// How long a client must have been offline for its session to count as abandoned.
    static let absenceMin: UInt64 = 30 * Self.day
    private static let day: UInt64 = 86_400_000
    /// How long it takes until freed disk space shows in the queue limits, of this node and of its replica nodes.
    private static let settlingTime: UInt64 = 3_000
    private static let surveyInterval: UInt64 = 10_000
    /// An older survey says nothing about the present, as after a stall.
    private static let surveyLifetime: UInt64 = 60_000

    var outages: Outages
    private(set) var own: RoomSupply = RoomSupply()
    private var surveyedAt: UInt64?
    /// The supply of the peers whose replicas take room on this node.
    private var peers: [String: RoomSupply] = [:]
    /// When each of those peers stopped responding, if it has.
    private var unresponsiveSince: [String: UInt64] = [:]
    private var demand: RoomDemand = RoomDemand()
    /// Until this time, queue limits do not yet reflect the sessions that have ended.
    private var settlesAt: UInt64 = 0
    /// The supply of bytes before those sessions ended.
    private var settlingBytes: Int = 0

    init(outages: Outages) {
        self.outages = outages
    }

    /// Whether the node has been running for long enough to have abandoned sessions.
    func isActive(now: UInt64) -> Bool { self.outages.runningTime(since: 0, now: now) > Self.absenceMin }

    // MARK: Requests

    /// Returns whether an abandoned session will make room for a new session.
    mutating func requestSession(now: UInt64) -> Bool {
        let available: Int = self.peers.values.reduce(self.own.sessions) { $0 + $1.sessions }
        guard self.demand.sessions < available || self.awaitsSurvey(now: now) else { return false }
        self.demand.sessions += 1
        return true
    }

    /// Returns whether abandoned sessions will make room on the disk.
    ///
    /// - Parameter disconnectedAt: when the client that lacks room went offline; nil if it is connected.
    mutating func request(bytes: Int, disconnectedAt: UInt64?, now: UInt64) -> Bool {
        if now < self.settlesAt { return true }
        let absence: UInt64 = disconnectedAt.map { self.outages.runningTime(since: $0, now: now) } ?? 0
        let longest: UInt64 = self.peers.values.reduce(self.own.longestAbsenceWithMessages) {
            max($0, $1.longestAbsenceWithMessages)
        }
        guard Self.yields(longest, to: absence) || self.awaitsSurvey(now: now) else { return false }
        if bytes > self.demand.bytes { (self.demand.bytes, self.demand.absence) = (bytes, absence) }
        return true
    }

    /// Whether abandoned sessions hold as much as a queue has taken beyond its limit. Taking more could fill the disk for
    /// good.
    func covers(bytes: Int, now: UInt64) -> Bool {
        bytes <= self.suppliedBytes(now: now) || self.awaitsSurvey(now: now)
    }

    private func suppliedBytes(now: UInt64) -> Int {
        max(self.peers.values.reduce(self.own.bytes) { $0 + $1.bytes }, now < self.settlesAt ? self.settlingBytes : 0)
    }

    /// Devices that were switched off together often share their messages, so ending all but one would free nothing.
    /// A session therefore yields only to one whose absence is shorter by more than a day.
    private static func yields(_ absence: UInt64, to other: UInt64) -> Bool {
        absence > Self.day && absence - Self.day > other
    }

    private func awaitsSurvey(now: UInt64) -> Bool {
        (self.surveyedAt.map { now >= $0 + Self.surveyLifetime } ?? true) && self.isActive(now: now)
    }

    // MARK: Rounds

    /// The demand that this node's own sessions must meet, which may be empty; nil if no survey is due.
    ///
    /// - Parameter isDeleting: the queues of ended sessions are still being deleted.
    mutating func beginRound(isDeleting: Bool, now: UInt64) -> RoomDemand? {
        if isDeleting, now < self.settlesAt { self.settlesAt = now + Self.settlingTime }
        let demand: RoomDemand = self.takeDemand(for: nil)
        let isDue: Bool = self.surveyedAt.map { now >= $0 + Self.surveyInterval } ?? true
        return !demand.isEmpty || isDue && self.isActive(now: now) ? demand : nil
    }

    /// Removes the part of the demand for which a node has the session that has been absent longest.
    ///
    /// - Parameter peer: nil for this node.
    mutating func takeDemand(for peer: String?) -> RoomDemand {
        var taken = RoomDemand()
        if self.supplier(by: \.longestAbsence) == peer { swap(&taken.sessions, &self.demand.sessions) }
        if self.supplier(by: \.longestAbsenceWithMessages) == peer {
            swap(&taken.bytes, &self.demand.bytes)
            taken.absence = self.demand.absence
        }
        if let peer { self.peers[peer]?.sessions -= taken.sessions } else { self.own.sessions -= taken.sessions }
        return taken
    }

    private func supplier(by absence: (RoomSupply) -> UInt64) -> String? {
        guard let best = self.peers.max(by: { (absence($0.value), $0.key) < (absence($1.value), $1.key) }) else {
            return nil
        }
        return absence(best.value) > absence(self.own) ? best.key : nil
    }

    /// Chooses the sessions to end, and records the others as this node's supply.
    ///
    /// Messages can be shared between queues, so ending these sessions may free less than the demand. The queue that
    /// lacks room then asks again.
    mutating func choose(from candidates: [Candidate], for demand: RoomDemand, now: UInt64) -> [Candidate] {
        var (sessions, bytes): (Int, Int) = (demand.sessions, now < self.settlesAt ? 0 : demand.bytes)
        var chosen: [Candidate] = []
        (self.own, self.surveyedAt) = (RoomSupply(), now)
        for candidate in demand.isEmpty ? candidates : candidates.sorted(by: { $0.absence > $1.absence }) {
            let freesDisk: Bool = bytes > 0 && candidate.bytes > 0 && Self.yields(candidate.absence, to: demand.absence)
            guard sessions > 0 || freesDisk else {
                self.own.add(absence: candidate.absence, bytes: candidate.bytes)
                continue
            }
            chosen.append(candidate)
            (sessions, bytes) = (max(0, sessions - 1), max(0, bytes - candidate.bytes))
        }
        let freed: Int = chosen.reduce(0) { $0 + $1.bytes }
        if freed > 0 {
            self.onFreeing(now: now)
            self.settlingBytes += freed
        }
        return chosen
    }

    /// Sessions with queued messages are ending, here or at a peer.
    mutating func onFreeing(now: UInt64) {
        self.settlingBytes = self.suppliedBytes(now: now)
        self.settlesAt = now + Self.settlingTime
        self.demand.bytes = 0
    }

    /// An unresponsive peer's last supply stays valid for a while, so that a brief loss of its link drops no messages.
    mutating func onPeers(_ supplies: [String: RoomSupply], unresponsive: [String], now: UInt64) {
        let earlier: [String: RoomSupply] = exchange(&self.peers, with: supplies)
        let times: [String: UInt64] = exchange(&self.unresponsiveSince, with: [:])
        for peer in unresponsive {
            let since: UInt64 = times[peer] ?? now
            guard let supply: RoomSupply = earlier[peer], now < since + Self.surveyLifetime else { continue }
            self.peers[peer] = supply
            self.unresponsiveSince[peer] = since
        }
    }
}
