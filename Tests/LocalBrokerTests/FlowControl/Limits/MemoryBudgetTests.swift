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

    @Test(
        "a node that uses its whole memory budget has room for connections and stays below the memory high-water mark",
        arguments: [128, 256, 512, 1024, 2048, 4096, 65536]
    )
    func sum(mebibytes: Int) throws {
        let budget = Self.budget(mebibytes: mebibytes)
        let retained = Self.retainedLimits(of: budget)
        let (sessions, count, bytes) = (budget.sessionCount, retained.clientCountMax, retained.clientBytesMax)
        let stored: Int = (52 << 20) + sessions * 2560 + count * 150 + bytes
        let replay = try #require(budget.replayBytes(sessions: sessions, retainedCount: count, retainedBytes: bytes))
        let connections: Int = budget.markBytes / 20
        #expect(stored + connections <= budget.markBytes / 8 * 7)
        #expect(stored + connections + replay + budget.receiveBytes + budget.redirectionBytes <= budget.markBytes)
    }

    @Test(
        "a node with a full retained store stays below the memory high-water mark while it adopts all allowed sessions",
        arguments: [128, 256, 384, 512, 1024, 2048, 4096, 65536]
    )
    func failover(mebibytes: Int) {
        let budget = Self.budget(mebibytes: mebibytes)
        let retained = Self.retainedLimits(of: budget)
        // The resident memory per session at the peak of a failover, in the survivor and its promoted replica.
        let sessions: Int = budget.sessionCount * 3840
        #expect((52 << 20) + sessions + retained.clientCountMax * 150 + retained.clientBytesMax <= budget.markBytes)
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
        let counts: String = "\(budget.sessionCount / 1000),000 | \(retained.clientCountMax / 1000),000"
        #expect(page.split(separator: "\n").contains("| \(host) | \(counts) | \(retained.clientBytesMax >> 20) MiB |"))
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
            #expect(budget.sessionCount >= BrokerConfiguration().maximumSessions)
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
