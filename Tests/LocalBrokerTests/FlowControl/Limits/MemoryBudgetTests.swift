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

    @Test("the queues of offline clients share a budget of one eighth of the memory high-water mark")
    func queues() {
        #expect(MemoryBudget(markBytes: 128 << 20).queueBytes(sessions: 2_048) == 8_192)
        #expect(MemoryBudget(markBytes: 0).queueBytes(sessions: 2_048) == .max)
    }

    /// The most data that clients can store, for several orders in which they might add sessions and retained messages.
    private static func fullPools(of budget: MemoryBudget) -> [(sessions: Int, retained: Int)] {
        (0...4).map { quarters in
            let sessions = budget.sessionCount(retained: budget.retainedRoom(sessions: 0) / 4 * quarters)
            return (sessions, budget.retainedRoom(sessions: sessions))
        }
    }

    @Test(
        "a node with a full pool has room for connections and stays below the memory high-water mark",
        arguments: [128, 256, 288, 512, 1024, 2048, 4096, 65536]
    )
    func sum(mebibytes: Int) throws {
        let budget = Self.budget(mebibytes: mebibytes)
        for (sessions, retained) in Self.fullPools(of: budget) + [(0, 0)] {
            let spare = budget.spareBytes(sessions: sessions, retained: retained)
            let replay = try #require(budget.replayBytes(spare: spare))
            let connected = (52 << 20) + sessions * 2048 + retained + budget.markBytes / 20
            #expect(connected <= budget.markBytes / 8 * 7)
            #expect(
                connected + replay + budget.receiveBytes(spare: spare) + budget.redirectionBytes <= budget.markBytes
            )
        }
    }

    @Test("neither sessions nor retained messages take the whole pool")
    func reserve() {
        let budget = Self.budget(mebibytes: 256)
        #expect(budget.retainedRoom(sessions: budget.sessionCount(retained: 0)) > 13 << 20)
        #expect(budget.sessionCount(retained: 1 << 30) > 7_000)
    }

    @Test("sessions that a failover would add, and a peer with less memory, leave less room for retained messages")
    func sharedRoom() async throws {
        try await TestBroker.run(.test { $0.memoryMark = .bytes(200 << 20) }) { test in
            let broker = test.broker
            let limit = broker.retainedByteUsage.limit
            broker.setAdoptableSessions(broker.sessionUsage.limit)
            #expect(broker.retainedByteUsage.limit < limit / 2)
            broker.setAdoptableSessions(0)
            #expect(broker.retainedByteUsage.limit == limit)
            broker.setPeerRetainedRoom(1000)
            #expect(broker.retainedByteUsage.limit == 1000 && broker.retainedRoom == limit)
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
        let (sessions, retained) = (budget.sessionCount(retained: 0), budget.retainedRoom(sessions: 0))
        let row = "| \(host) | \(sessions / 1000),000 | \(retained >> 20) MiB |"
        #expect(page.split(separator: "\n").contains(row[...]))
    }

    @Test("the pool limits neither a configured retained size nor a node without a memory high-water mark")
    func unchangedLimits() async throws {
        #expect(MemoryBudget(markBytes: 0).sessionCount(retained: 1 << 40) > MemoryBudget.sessionCountMax)
        let configuration = BrokerConfiguration.test {
            ($0.memoryMark, $0.maximumRetainedBytes) = (.bytes(2 << 30), 3 << 30)
        }
        try await TestBroker.run(configuration) { #expect($0.broker.retainedByteUsage.limit == 3 << 30) }
    }

    @Test(
        "sessions that a failover would add to a node count against the default session limit, not a configured limit"
    )
    func adoptableSessions() async throws {
        try await TestBroker.run(.test { $0.memoryMark = .bytes(2 << 30) }) { broker in
            let limit: Int = broker.broker.sessionUsage.limit
            broker.broker.setAdoptableSessions(limit - 1)
            let (_, last) = try await broker.connected(.test("a", isPersistent: true))
            #expect(last.properties.sessionExpiryInterval == nil)
            try await broker.expectRefused(.test("b", isPersistent: true), .quotaExceeded)
            try await eventually("the refused client has no session") { broker.sessionCount == 1 }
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

    @Test("the memory level falls again although a full pool keeps memory above 3/4 of the mark", arguments: [0, 2560])
    func fullPool(lastingBytes: Int) {
        var governor = MemoryGovernor(markBytes: 3200)
        for (second, bytes) in ([2900] + Array(repeating: 2600, count: 10)).enumerated() {
            let now = NIODeadline.uptimeNanoseconds(0) + .seconds(Int64(second))
            _ = governor.onSample(residentBytes: bytes, lastingBytes: lastingBytes, now: now)
        }
        #expect((governor.level == 0) == (lastingBytes > 0))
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
