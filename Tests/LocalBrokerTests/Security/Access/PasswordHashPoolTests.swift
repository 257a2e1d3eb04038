import Dispatch
import Protocol
import Synchronization
import TestSupport
import Testing

@testable import DunlinAuth
@testable import LocalBroker

@Suite("Passwords in an application's own database")
struct PasswordHashPoolTests {
    /// These tests wait for tasks, which may be scheduled very late when all tests run in parallel.
    private static let seconds = 600

    @Test("a password hash that is stored as text and parsed again verifies only the right password")
    func verify() async throws {
        let stored = try await PasswordHash.hash("secret", iterations: 4096).description
        let hash = try PasswordHash(stored)
        #expect(hash.effort.sha256Rounds == 4096)
        #expect(await hash.verify(Array("secret".utf8)))
        #expect(await !hash.verify(Array("Secret".utf8)))
        #expect(await !hash.verify([]))
    }

    @Test("the decoy password hash for unknown users has the default cost and rejects an empty password")
    func nobody() async throws {
        #expect(PasswordHash.dummy.effort == PasswordEffort(sha256Rounds: PasswordHash.defaultIterations))
        #expect(await !PasswordHash.dummy.verify([]))
        #expect(try PasswordHash(PasswordHash.dummy.description) == .dummy)
    }

    /// Work that blocks its thread until the test releases it.
    private final class Works: Sendable {
        let running = Atomic(0)
        let done = Atomic(0)
        private let gate = DispatchSemaphore(value: 0)

        func run(_ pool: PasswordHashPool, _ count: Int) -> [Task<Bool?, Never>] {
            (0..<count).map { _ in
                Task {
                    await pool.run {
                        self.running.add(1, ordering: .relaxed)
                        self.gate.wait()
                        self.running.subtract(1, ordering: .relaxed)
                        self.done.add(1, ordering: .relaxed)
                        return true
                    }
                }
            }
        }

        func release(_ count: Int) { for _ in 0..<count { self.gate.signal() } }
    }

    @Test("the password hashing pool runs as many jobs at once as it has threads, and further jobs wait")
    func bounded() async throws {
        let threads = 40
        let pool = PasswordHashPool(threads: threads)
        let works = Works()
        let tasks = works.run(pool, threads + 3)
        #expect(
            try await eventually(within: Self.seconds) {
                works.running.load(ordering: .relaxed) == threads && pool.waitingCount == 3
            }
        )
        works.release(1)
        #expect(
            try await eventually(within: Self.seconds) {
                works.done.load(ordering: .relaxed) == 1 && pool.waitingCount == 2
            }
        )
        #expect(try await eventually(within: Self.seconds) { works.running.load(ordering: .relaxed) == threads })
        works.release(threads + 2)
        for task in tasks { #expect(await task.value == true) }
    }

    @Test("a password hashing job that is cancelled while it waits for a thread never runs")
    func cancelled() async throws {
        let pool = PasswordHashPool(threads: 1)
        let works = Works()
        let first = works.run(pool, 1)
        #expect(try await eventually(within: Self.seconds) { works.running.load(ordering: .relaxed) == 1 })
        let second = works.run(pool, 1)
        #expect(try await eventually(within: Self.seconds) { pool.waitingCount == 1 })
        second[0].cancel()
        #expect(await second[0].value == nil)
        works.release(1)
        #expect(await first[0].value == true)
        #expect(works.done.load(ordering: .relaxed) == 1)
    }

    /// Records the client address to which password hashing would be attributed.
    private final class TestAuthenticator: Authenticator, EnhancedAuthenticator, EnhancedAuthentication {
        let method = "OWN"
        let origins = Mutex<[AddressOrigin?]>([])

        func authenticate(_ request: AuthenticationRequest) async -> AuthenticationDecision {
            self.origins.withLock { $0.append(PasswordHashPool.origin) }
            return request.authenticationMethod == nil ? .accept(AcceptedClient(userName: nil)) : .pass
        }

        func begin(_ request: AuthenticationRequest) -> any EnhancedAuthentication { self }

        func onData(_ data: [UInt8]?) async -> EnhancedAuthenticationStep {
            self.origins.withLock { $0.append(PasswordHashPool.origin) }
            return .accept(AcceptedClient(userName: nil), data: nil)
        }
    }

    @Test("password hashing inside an authenticator is attributed to the client's address, for fair scheduling")
    func origin() async throws {
        let authenticator = TestAuthenticator()
        let configuration = BrokerConfiguration.test {
            $0.access.authenticator = authenticator
            $0.access.enhancedAuthenticators = [authenticator]
        }
        try await TestBroker.run(configuration) { broker in
            _ = try await broker.connect("a")
            _ = try await broker.connect("b") { $0.authenticationMethod = "OWN" }
            let origin = try #require(AddressOrigin(broker.address))
            #expect(authenticator.origins.withLock { $0 } == [origin, origin, origin])
        }
    }
}
