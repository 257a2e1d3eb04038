import Testing

@testable import LocalBroker

@Suite("Ending abandoned sessions to make room")
struct RoomPlannerTests {
    private static func days(_ count: UInt64) -> UInt64 { count * 86_400_000 }

    private let now: UInt64 = RoomPlannerTests.days(100)
    private let candidates: [RoomPlanner.Candidate] = [
        RoomPlannerTests.candidate("recent", days: 40, bytes: 100),
        RoomPlannerTests.candidate("empty", days: 90, bytes: 0),
        RoomPlannerTests.candidate("old", days: 60, bytes: 100),
    ]

    private static func candidate(_ name: String, days: UInt64, bytes: Int) -> RoomPlanner.Candidate {
        RoomPlanner.Candidate(
            clientID: ClientID(text: name),
            location: SessionShardMap.Location(shard: 0, token: 1),
            absence: Self.days(days),
            bytes: bytes
        )
    }

    /// A planner that has just surveyed the candidates.
    private func surveyed() -> RoomPlanner {
        var planner = RoomPlanner(outages: Outages(start: 0))
        _ = self.round(&planner)
        return planner
    }

    /// Returns the client IDs of the sessions that end; nil if no round is due.
    private func round(_ planner: inout RoomPlanner, after milliseconds: UInt64 = 0) -> [String]? {
        let now: UInt64 = self.now + milliseconds
        guard let demand: RoomDemand = planner.beginRound(isDeleting: false, now: now) else { return nil }
        return planner.choose(from: self.candidates, for: demand, now: now).map { $0.clientID.text }
    }

    @Test("no session ends without a request")
    func noDemand() {
        var planner: RoomPlanner = self.surveyed()
        let (early, due) = (self.round(&planner, after: 1_000), self.round(&planner, after: 10_000))
        #expect(early == nil)
        #expect(due == [])
        #expect(planner.own.sessions == 3)
    }

    @Test("before its first survey, a node grants requests only if it has been running for more than 30 days")
    func beforeSurvey() {
        var planner = RoomPlanner(outages: Outages(start: Self.days(70)))
        let early: Bool = planner.request(bytes: 1, disconnectedAt: nil, now: self.now)
        let later: Bool = planner.request(bytes: 1, disconnectedAt: nil, now: self.now + 1)
        #expect(!early && later)
    }

    @Test("each new session replaces one abandoned session, beginning with the one that has been offline longest")
    func sessions() {
        var planner: RoomPlanner = self.surveyed()
        let granted: [Bool] = (0..<4).map { _ in planner.requestSession(now: self.now) }
        let ended: [String]? = self.round(&planner)
        #expect(granted == [true, true, true, false])
        #expect(ended == ["empty", "old", "recent"])
    }

    @Test("only as many sessions with queued messages end as a queue needs", arguments: [100, 101])
    func bytes(count: Int) {
        var planner: RoomPlanner = self.surveyed()
        let isGranted: Bool = planner.request(bytes: count, disconnectedAt: nil, now: self.now)
        let ended: [String]? = self.round(&planner)
        let expected: [String] = count == 100 ? ["old"] : ["old", "recent"]
        #expect(isGranted)
        #expect(ended == expected)
    }

    @Test("a session ends for an offline client only if it has been offline for more than a day longer")
    func offline() {
        var planner: RoomPlanner = self.surveyed()
        let similar: Bool = planner.request(bytes: 999, disconnectedAt: self.now - Self.days(59), now: self.now)
        let shorter: Bool = planner.request(bytes: 999, disconnectedAt: self.now - Self.days(58), now: self.now)
        let ended: [String]? = self.round(&planner)
        #expect(!similar && shorter)
        #expect(ended == ["old"])
    }

    @Test("until freed disk space shows in the limits, requests are granted but end no further session")
    func settling() {
        var planner: RoomPlanner = self.surveyed()
        _ = planner.request(bytes: 1, disconnectedAt: nil, now: self.now)
        _ = self.round(&planner)
        let isGranted: Bool = planner.request(bytes: 1, disconnectedAt: nil, now: self.now + 1_000)
        let ended: [String]? = self.round(&planner, after: 5_000)
        #expect(isGranted)
        #expect(ended == nil)
    }

    @Test("each demand goes to the node whose suitable session has been offline longest")
    func peers() {
        var planner: RoomPlanner = self.surveyed()
        var supply = RoomSupply()
        supply.add(absence: Self.days(70), bytes: 100)
        planner.onPeers(["b": supply], unresponsive: [], now: self.now)
        _ = planner.requestSession(now: self.now)
        _ = planner.request(bytes: 50, disconnectedAt: nil, now: self.now)
        let (own, passed) = (planner.takeDemand(for: nil), planner.takeDemand(for: "b"))
        #expect(own.sessions == 1 && own.bytes == 0)
        #expect(passed.sessions == 0 && passed.bytes == 50)
    }

    @Test("the supply of a peer that stops responding counts for another minute")
    func unresponsivePeer() {
        var planner = RoomPlanner(outages: Outages(start: self.now))
        var supply = RoomSupply()
        supply.add(absence: Self.days(70), bytes: 100)
        planner.onPeers(["b": supply], unresponsive: [], now: self.now)
        var granted: [Bool] = []
        for seconds: UInt64 in [10, 69, 70] {
            let now: UInt64 = self.now + seconds * 1_000
            planner.onPeers([:], unresponsive: ["b"], now: now)
            granted.append(planner.request(bytes: 1, disconnectedAt: nil, now: now))
        }
        #expect(granted == [true, true, false])
    }
}
