import NIOCore
import Protocol
import Synchronization
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Memory budget")
struct MemoryBudgetTests {
    /// The budget of a host with the default mark.
    private static func budget(mebibytes: Int) -> MemoryBudget { MemoryBudget(markBytes: (mebibytes << 20) / 5 * 4) }

    private static func retainedLimits(of budget: MemoryBudget) -> RetainedLimits {
        let standard = BrokerConfiguration()
        return budget.retainedLimits(count: standard.maximumRetainedMessages, bytes: standard.maximumRetainedBytes)
    }

    @Test("the queues of offline clients share a budget of one eighth of the memory high-water mark")
    func queues() {
        #expect(MemoryBudget(markBytes: 128 << 20).queueBytes(sessions: 2_048) == 8_192)
        #expect(MemoryBudget(markBytes: 0).queueBytes(sessions: 2_048) == .max)
    }

    /// The most data that clients can store, for several orders in which they might add sessions and retained messages.
    private static func fullStores(of budget: MemoryBudget) -> [(sessions: Int, count: Int, bytes: Int)] {
        var retained = Self.retainedLimits(of: budget)
        let (count, bytes) = (retained.clientCountMax, retained.clientBytesMax)
        return [(0, 0), (count / 2, 0), (0, bytes / 2), (count / 4, bytes / 2), (count, bytes)].map { count, bytes in
            let sessions = budget.sessionCount(retainedCount: count, retainedBytes: bytes)
            retained.loan = budget.loan(toSessions: sessions)
            return (sessions, max(count, retained.clientCountMax), max(bytes, retained.clientBytesMax))
        }
    }

    @Test(
        "a node that uses its whole memory budget has room for connections and stays below the memory high-water mark",
        arguments: [128, 256, 288, 512, 1024, 2048, 4096, 65536]
    )
    func sum(mebibytes: Int) throws {
        let budget = Self.budget(mebibytes: mebibytes)
        for (sessions, count, bytes) in Self.fullStores(of: budget) {
            let stored = (52 << 20) + sessions * 2048 + count * 150 + bytes
            let replay = try #require(
                budget.replayBytes(sessions: sessions, retainedCount: count, retainedBytes: bytes)
            )
            let connected = stored + budget.markBytes / 20
            #expect(connected <= budget.markBytes / 8 * 7)
            #expect(connected + replay + budget.receiveBytes + budget.redirectionBytes <= budget.markBytes)
        }
    }

    @Test(
        "adopting all allowed sessions exceeds the memory high-water mark only on a small host, and by at most a tenth",
        arguments: [128, 256, 288, 384, 512, 1024, 2048, 4096, 65536]
    )
    func failover(mebibytes: Int) {
        let budget = Self.budget(mebibytes: mebibytes)
        // The resident memory per session at the peak of a failover, in the survivor and its promoted replica.
        let sessionBytes = 3200
        let peakMax = mebibytes < 512 ? budget.markBytes / 10 * 11 : budget.markBytes
        for (sessions, count, bytes) in Self.fullStores(of: budget) {
            #expect((52 << 20) + sessions * sessionBytes + count * 150 + bytes <= peakMax)
        }
    }

    @Test(
        "sessions that borrow all the memory that they can still leave room for new retained topics",
        arguments: [(0, 0), (30_000, 100_000), (2_000, 8 << 20)]
    )
    func reserve(count: Int, bytes: Int) {
        let budget = Self.budget(mebibytes: 256)
        let sessions = budget.sessionCount(retainedCount: count, retainedBytes: bytes)
        #expect(sessions > budget.ownSessionCount)
        var retained = Self.retainedLimits(of: budget)
        retained.loan = budget.loan(toSessions: sessions)
        #expect(retained.clientCountMax >= count + 10_000 && retained.clientBytesMax >= bytes + (1 << 20))
        // A configured limit or an upgrade can result in more sessions.
        #expect(budget.loan(toSessions: 1_000_000).bytes < retained.budgetBytes - (1 << 20))
    }

    @Test("a host with 256 MiB and few retained messages accepts 55,000 sessions")
    func smallHost() {
        #expect(Self.budget(mebibytes: 256).sessionCount(retainedCount: 1000, retainedBytes: 100_000) >= 55_000)
    }

    @Test("sessions that a failover would add lower the retained limits of a small host until they are gone")
    func loan() async throws {
        try await TestBroker.run(.test { $0.memoryMark = .bytes(200 << 20) }) { test in
            let broker = test.broker
            let limit = broker.retainedByteUsage.limit
            broker.setAdoptableSessions(broker.sessionUsage.limit)
            try await eventually("the limit falls") { broker.retainedByteUsage.limit < limit / 2 }
            broker.setAdoptableSessions(0)
            try await eventually("the limit is restored") { broker.retainedByteUsage.limit == limit }
        }
    }

    @Test(
        "the limits in docs/operations/sizing.md match the memory budget's defaults, rounded down",
        arguments: [("256 MiB", 256), ("1 GiB", 1024)]
    )
    func sizingPage(host: String, mebibytes: Int) throws {
        let root: String = #filePath.split(separator: "/", omittingEmptySubsequences: false).dropLast(5)
            .joined(separator: "/")
        let page: String = try #require(ProcessMemory.read(root + "/docs/operations/sizing.md"))
        let budget = Self.budget(mebibytes: mebibytes)
        let retained = Self.retainedLimits(of: budget)
        let counts = [budget.ownSessionCount, retained.clientCountMax].map {
            $0 == 1_000_000 ? "1,000,000" : "\($0 / 1000),000"
        }
        let row = "| \(host) | \(counts[0]) | \(counts[1]) | \(retained.clientBytesMax >> 20) MiB |"
        #expect(page.split(separator: "\n").contains(row[...]))
    }

    @Test("failover replay gets a third of the memory high-water mark while little data is stored")
    func replay() {
        let budget = Self.budget(mebibytes: 256)
        #expect(budget.replayBytes(sessions: 1000, retainedCount: 1000, retainedBytes: 1 << 20) == budget.markBytes / 3)
    }

    @Test("the memory budget lowers neither configured retained limits nor the defaults of a host with much memory")
    func unchangedLimits() {
        let configured = Self.budget(mebibytes: 256).retainedLimits(count: 500_000, bytes: 1 << 29)
        #expect(configured == RetainedLimits(countMax: 500_000, bytesMax: 1 << 29))
        let onlyCount = Self.budget(mebibytes: 256).retainedLimits(count: 200_000, bytes: RetainedLimits().bytesMax)
        #expect(onlyCount.clientCountMax == 200_000 && onlyCount.clientBytesMax > 200_000 * 300)
        for budget in [MemoryBudget(markBytes: 0), Self.budget(mebibytes: 16384)] {
            #expect(Self.retainedLimits(of: budget) == RetainedLimits())
            #expect(budget.ownSessionCount >= BrokerConfiguration().maximumSessions)
        }
    }

    @Test(
        "sessions that a failover would add to a node count against the default session limit, not a configured limit"
    )
    func adoptableSessions() async throws {
        try await TestBroker.run(.test { $0.memoryMark = .bytes(2 << 30) }) { broker in
            let limit: Int = broker.broker.sessionUsage.limit
            broker.broker.setAdoptableSessions(limit - 1)
            let (_, last) = try await broker.connected(.test("a", isPersistent: true))
            let (_, excess) = try await broker.connected(.test("b", isPersistent: true))
            #expect(last.properties.sessionExpiryInterval == nil && excess.properties.sessionExpiryInterval == 0)
            #expect(broker.broker.shared.sessionUsage(configuredLimit: 5).used == broker.sessionCount)
        }
    }

    @Test("when memory is too short for new persistent sessions, clients with clean or existing sessions still connect")
    func refusedSession() async throws {
        // Each sample of the memory resets the flag, so the attempt may have to be repeated.
        try await TestBroker.run(.test { $0.memoryMark = .off }) { broker in
            try await broker.connect("old", isPersistent: true).disconnect()
            var attempt: Int = 0
            let isRefused = try await eventually {
                attempt += 1
                broker.broker.shared.refusesSessionsForMemory.store(true, ordering: .relaxed)
                let (_, old) = try await broker.connected(.test("old", isPersistent: true))
                let (_, clean) = try await broker.connected(.test("clean"))
                #expect(old.sessionPresent && clean.reason == .success)
                let client = try await broker.client(.v5)
                try await client.send(.connect(.test("new\(attempt)", isPersistent: true)))
                guard case .connAck(let response) = try await client.next() else { return false }
                return response.reason == .serverBusy
            }
            #expect(isRefused)
            #expect(try await eventually { !broker.broker.hasSession(of: "new\(attempt)") })
        }
    }

    @Test("between 7/8 and 15/16 of the memory high-water mark, only new persistent sessions are refused")
    func largeSessions() {
        var governor = MemoryGovernor(markBytes: 3200)
        let directives = [2800, 2801, 3001, 2900, 2850].map {
            governor.onSample(residentBytes: $0, now: .uptimeNanoseconds(0))
        }
        #expect(directives.map(\.refusesSessions) == [false, true, true, true, true])
        #expect(directives.map(\.refuses) == [false, false, true, true, false])
    }
}
