import Protocol
import Testing

@testable import LocalBroker

@Suite("The plan for loading stored sessions")
struct SessionLoadPlanTests {
    private static let now: UInt64 = 1_000_000

    private func session(_ number: UInt64, _ client: String, expiry: UInt32 = .max, left: UInt64 = 1) -> Stored.Session
    {
        Stored.Session(number: number, clientID: client, userName: nil, expirySeconds: expiry, disconnectedAt: left)
    }

    private func plan(
        _ sessions: [Stored.Session],
        settings: [Stored.Setting] = [],
        configure: (inout SessionLoadPlan.Start) -> Void = { _ in }
    ) -> SessionLoadPlan {
        var start = SessionLoadPlan.Start(nowMilliseconds: Self.now)
        configure(&start)
        var plan = SessionLoadPlan(start)
        for setting in settings { plan.add(setting) }
        for session in sessions { plan.add(session) }
        plan.endSessions()
        plan.endSubscriptions()
        return plan
    }

    private func deletedKeys(_ plan: SessionLoadPlan) -> [StorageKey] {
        plan.changes.compactMap { if case .delete(let key) = $0 { key } else { nil } }
    }

    @Test("an expired session is deleted with its will, and the others are spread over the shards")
    func expiry() {
        var plan = self.plan([self.session(1, "a"), self.session(2, "b"), self.session(3, "c", expiry: 10)])
        #expect(plan.finish(shardCount: 2).map { $0.sessions.map(\.session.clientID.text) } == [["b"], ["a"]])
        #expect(self.deletedKeys(plan) == [.session(3), .will(session: 3)])
    }

    @Test("of two sessions of one client the later one wins, and the earlier one's mark is deleted")
    func duplicates() {
        let marks = [1, 2].map { SessionMark.imported(7).setting(session: $0, client: ClientID(text: "a")) }
        var plan = self.plan([self.session(1, "a"), self.session(2, "a")], settings: marks)
        let sessions = plan.finish(shardCount: 1)[0].sessions.map(\.session.state)
        #expect(sessions.map(\.storedNumber) == [2] && sessions[0].occasional.importMark == 7)
        #expect(self.deletedKeys(plan).contains(.setting("provisional/1")))
        #expect(!self.deletedKeys(plan).contains(.setting("provisional/2")))
    }

    @Test("sessions that other nodes have adopted are counted and deleted")
    func adopted() {
        var plan = self.plan([self.session(1, "a")]) { $0.areAdopted = true }
        #expect(plan.finish(shardCount: 1)[0].sessions.isEmpty && plan.adoptedCount == 1)
        #expect(self.deletedKeys(plan) == [.session(1)])
    }

    @Test("after another node has promoted a replica, only the sessions that were connected become provisional")
    func provisional() {
        let plan = self.plan([self.session(1, "a", left: 0), self.session(2, "b")]) { $0.hasPromotedReplica = true }
        #expect([1, 2].map { plan.sessions[$0]?.session.state.provisional != nil } == [true, false])
    }
}
