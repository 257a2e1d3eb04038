import NIOCore
import NIOPosix
import Synchronization
import TestSupport
import Testing

@testable import LocalBroker

/// Records events in order.
private final class Events: Sendable {
    private let events = Mutex<[String]>([])

    var all: [String] { self.events.withLock { $0 } }

    func add(_ event: String) { self.events.withLock { $0.append(event) } }
}

private let one = AddressOrigin(family: 4, bits: 1)
private let two = AddressOrigin(family: 4, bits: 2)
private let three = AddressOrigin(family: 4, bits: 3)

@Suite("The limit on pending access decisions")
struct DecisionPoolTests {
    private let loop = MultiThreadedEventLoopGroup.singleton.any()
    private let events = Events()

    /// Requests a decision that completes only when its task is cancelled.
    private func submit(_ pool: DecisionPool, _ name: String, _ origin: AddressOrigin?) async throws {
        try await self.decide(pool, name, origin) {
            // The sleep ends early only when the task is cancelled.
            try? await Task.sleep(for: .seconds(3600))
            return "cancelled"
        }
    }

    private func decide(
        _ pool: DecisionPool,
        _ name: String,
        _ origin: AddressOrigin?,
        _ work: @escaping @Sendable () async -> String
    ) async throws {
        let (loop, events) = (self.loop, self.events)
        try await loop.submit {
            _ = pool.decide(
                for: origin,
                on: loop,
                busy: "busy",
                late: { "late" },
                work: work,
                then: { events.add("\(name) \($0)") }
            )
        }.get()
    }

    /// The decisions completed so far.
    private func responses() async throws -> [String] {
        try await self.loop.submit {}.get()
        return self.events.all
    }

    @Test("if one address fills the pool of access decisions, its newest requests are evicted for other addresses")
    func givesWay() async throws {
        let pool = DecisionPool(pendingMax: 4, timeout: .hours(1))
        for index in 1...4 { try await self.submit(pool, "one-\(index)", one) }
        #expect(try await self.responses() == [])
        try await self.submit(pool, "one-5", one)
        #expect(try await self.responses() == ["one-5 busy"])
        try await self.submit(pool, "two-1", two)
        #expect(try await self.responses() == ["one-5 busy", "one-4 busy"])
        try await self.submit(pool, "two-2", two)
        #expect(try await self.responses() == ["one-5 busy", "one-4 busy", "one-3 busy"])
        // Each address now has two pending decisions.
        try await self.submit(pool, "two-3", two)
        #expect(try await self.responses().last == "two-3 busy")
        try await self.submit(pool, "three-1", three)
        #expect(try await self.responses().count == 5)
        #expect(["one-2 busy", "two-2 busy"].contains(try await self.responses().last))
        #expect(pool.pendingCount == 4)
    }

    @Test("new access requests are refused as busy if too many cancelled requests are still running")
    func boundedGivenUp() async throws {
        let pool = DecisionPool(pendingMax: 2, timeout: .hours(1))
        for index in 1...6 {
            let origin = AddressOrigin(family: 4, bits: index <= 2 ? 1 : UInt64(index))
            try await self.decide(pool, "\(index)", origin) {
                await withUnsafeContinuation { (_: UnsafeContinuation<Void, Never>) in }
                return "never"
            }
        }
        #expect(try await self.responses() == ["2 busy", "4 busy", "5 busy", "6 busy"])
    }

    @Test("a completed access decision frees its place in the decision pool")
    func freed() async throws {
        let pool = DecisionPool(pendingMax: 1, timeout: .hours(1))
        for index in 1...3 {
            try await self.decide(pool, "\(index)", one) { "done" }
            #expect(try await eventually { self.events.all.count == index && pool.pendingCount == 0 })
        }
        #expect(self.events.all == ["1 done", "2 done", "3 done"])
    }
}

@Suite("Fair scheduling of expensive work")
struct FairSchedulerTests {
    /// Blocks work until the test opens it.
    private final class Gate: Sendable {
        private let waiter = Mutex<CheckedContinuation<Void, Never>?>(nil)

        func wait() async { await withCheckedContinuation { next in self.waiter.withLock { $0 = next } } }

        /// Returns false if nothing is waiting.
        func open() -> Bool {
            let waiter = self.waiter.withLock { $0.take() }
            waiter?.resume()
            return waiter != nil
        }
    }

    private let scheduler = FairScheduler(count: 1)
    private let events = Events()
    private let gate = Gate()

    /// Submits work and waits until it is queued or running.
    private func submit(_ name: String, _ origin: AddressOrigin) async throws -> Task<Void, Never> {
        let count = self.scheduler.waitingCount + self.events.all.count
        let task = Task {
            let done: Void? = await self.scheduler.run(for: origin) {
                self.events.add(name)
                await self.gate.wait()
            }
            if done == nil { self.events.add("\(name) gone") }
        }
        #expect(try await eventually { self.scheduler.waitingCount + self.events.all.count == count + 1 })
        return task
    }

    @Test("expensive work such as password hashing runs round-robin by client address, however much each has queued")
    func turns() async throws {
        for name in ["a1", "a2", "a3", "a4"] { _ = try await self.submit(name, one) }
        for name in ["b1", "b2"] { _ = try await self.submit(name, two) }
        _ = try await self.submit("c1", three)
        for _ in 1...7 { #expect(try await eventually { self.gate.open() }) }
        #expect(self.events.all == ["a1", "a2", "b1", "c1", "a3", "b2", "a4"])
    }

    @Test("a task that is cancelled while it waits for the work scheduler is skipped, and the next one runs")
    func cancelled() async throws {
        _ = try await self.submit("a1", one)
        let waiting = try await self.submit("b1", two)
        _ = try await self.submit("c1", three)
        waiting.cancel()
        await waiting.value
        for _ in 1...2 { #expect(try await eventually { self.gate.open() }) }
        #expect(self.events.all == ["a1", "b1 gone", "c1"])
        _ = try await self.submit("b2", two)
        #expect(try await eventually { self.gate.open() })
    }

    @Test("with more than two cores, password hashing uses all cores but one")
    func threads() {
        #expect([1, 2, 3, 4, 8].map { AccessControl.passwordThreads(cores: $0) } == [1, 2, 2, 3, 7])
    }
}
