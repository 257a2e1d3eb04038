import NIOCore
import Protocol
import Synchronization
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Client authentication")
struct LoginTests {
    @Test(
        "a client is accepted with the correct password, and refused if the password is wrong or missing",
        arguments: [ProtocolVersion.v311, .v5]
    )
    func passwords(version: ProtocolVersion) async throws {
        try await TestFiles.run { files in
            try await TestBroker.run(.access(passwords: files.writePasswords("alice", "bob"))) { broker in
                for _ in 0..<2 { try await broker.user("alice", version).disconnect() }
                for (user, password) in [("alice", "bobpw"), ("eve", "evepw"), ("alice", ""), ("", "alicepw")] {
                    let connect = Connect.credentials(user, password, version)
                    try await broker.expectRefused(connect, .badUserNameOrPassword)
                }
                try await broker.expectRefused(.credentials("alice", nil, version), .badUserNameOrPassword)
                #expect(await broker.statistics.connectionsRefused == 5)
            }
        }
    }

    @Test(
        "if a password file is configured, a client without credentials is refused",
        arguments: [ProtocolVersion.v311, .v5]
    )
    func anonymous(version: ProtocolVersion) async throws {
        try await TestFiles.run { files in
            try await TestBroker.run(.access(passwords: files.writePasswords("alice"))) { broker in
                try await broker.expectRefused(.test("a", version), .notAuthorized)
            }
        }
    }

    @Test("a listener that allows anonymous clients still refuses wrong credentials")
    func policy() async throws {
        try await TestFiles.run { files in
            for policy in [BrokerConfiguration.AnonymousPolicy.everyone, .privateAddresses] {
                let configuration = try BrokerConfiguration.access(passwords: files.writePasswords("alice")) {
                    $0.listeners[0].anonymous = policy
                }
                try await TestBroker.run(configuration) { broker in
                    _ = try await broker.connect("a")
                    try await broker.expectRefused(.credentials("alice", "x"), .badUserNameOrPassword)
                }
            }
        }
    }

    @Test(
        "a client with an empty user name and an empty password is treated as anonymous",
        arguments: [ProtocolVersion.v311, .v5]
    )
    func emptyCredentials(version: ProtocolVersion) async throws {
        let none: [(String?, String?)] = [("", ""), ("", nil)] + (version == .v5 ? [(nil, "")] : [])
        try await TestFiles.run { files in
            let path = try files.writePasswords("alice")
            try await TestBroker.run(.access(passwords: path) { $0.listeners[0].anonymous = .privateAddresses }) {
                broker in
                for (user, password) in none { _ = try await broker.connected(.credentials(user, password, version)) }
                // Incomplete credentials count as wrong.
                for (user, password) in [("alice", nil), ("alice", ""), ("", "alicepw")] {
                    try await broker.expectRefused(.credentials(user, password, version), .badUserNameOrPassword)
                }
            }
            try await TestBroker.run(.access(passwords: path)) { broker in
                for (user, password) in none {
                    try await broker.expectRefused(.credentials(user, password, version), .notAuthorized)
                }
            }
        }
    }

    @Test("a listener that forbids anonymous clients refuses every client if no authentication is configured")
    func nobody() async throws {
        try await TestBroker.run(.test { $0.listeners[0].anonymous = .nobody }) { broker in
            try await broker.expectRefused(.test("a"), .notAuthorized)
            try await broker.expectRefused(.credentials("alice", "x"), .notAuthorized)
        }
    }

    @Test("a broker with no authentication configured accepts a client regardless of its credentials")
    func open() async throws {
        try await TestBroker.run { broker in
            let (_, response) = try await broker.response(.credentials("alice", "x"))
            #expect(response.reason == .success)
        }
    }

    @Test(
        "when too many logins are pending, the next client is refused as busy",
        arguments: [ProtocolVersion.v311, .v5]
    )
    func busy(version: ProtocolVersion) async throws {
        try await TestFiles.run { files in
            let configuration = try BrokerConfiguration.access(passwords: files.writePasswords("alice")) {
                $0.access.maximumPendingDecisions = 0
            }
            try await TestBroker.run(configuration) { broker in
                let connect = Connect.credentials("alice", "alicepw", version)
                try await broker.expectRefused(connect, version == .v5 ? .serverBusy : .serverUnavailable)
            }
        }
    }

    @Test("hundreds of clients from one address can log in at the same time")
    func oneAddress() async throws {
        let count = 300
        try await TestFiles.run { files in
            // The cost of the hash does not matter here.
            let hash = TestFiles.hash("pw")
            let path = try files.write("passwords", (0..<count).map { "u\($0):\(hash)\n" }.joined())
            try await TestBroker.run(.access(passwords: path) { $0.access.decisionTimeout = .seconds(60) }) { broker in
                let reasons = try await withThrowingTaskGroup(of: ReasonCode.self) { group in
                    for index in 0..<count {
                        group.addTask {
                            try await broker.response(.credentials("u\(index)", "pw", id: "\(index)")).1.reason
                        }
                    }
                    return try await group.reduce(into: []) { $0.append($1) }
                }
                #expect(reasons.count { $0 == .success } == count)
            }
        }
    }

    @Test("a verified password stays cached after the password file is reloaded")
    func known() async throws {
        try await TestFiles.run { files in
            try await TestBroker.run(.access(passwords: files.writePasswords("alice", "bob"))) { broker in
                try await broker.user("alice").disconnect()
                await broker.broker.reload()
                var request = AuthenticationRequest(clientID: "c", version: .v5, listener: "mqtt")
                for (user, isKnown) in [("alice", true), ("bob", false)] {
                    request.userName = user
                    request.password = Array("\(user)pw".utf8)
                    let decision = broker.broker.shared.access.immediateResult(request, policy: nil)
                    #expect((decision != nil) == isKnown)
                }
            }
        }
    }

    @Test("packets sent after CONNECT wait until the password is verified")
    func early() async throws {
        try await TestFiles.run { files in
            try await TestBroker.run(.access(passwords: files.writePasswords("alice"))) { broker in
                let client = try await broker.client()
                try await client.send(.connect(.credentials("alice", "alicepw")), .pingReq)
                guard case .connAck(let response) = try await client.next() else { throw TestClient.Failure.closed }
                #expect(response.reason == .success)
                try await client.expect(.pingResp)
            }
        }
    }

    @Test("the broker fails to start if a password, ACL or JWT secret file is invalid or missing")
    func wrongFile() async throws {
        try await TestFiles.run { files in
            let wrong = try files.write("wrong", "alice\n")
            let short = try files.write("short", "secret")
            var configurations = [
                BrokerConfiguration.access(passwords: wrong), .access(rules: wrong),
                .access(passwords: files.directory + "missing"), .access(rules: files.directory + "missing"),
            ]
            configurations.append(
                .test {
                    $0.access.jwt = JWTConfiguration()
                    $0.access.jwt?.secretFile = short
                }
            )
            configurations.append(.test { $0.access.jwt = JWTConfiguration() })
            for configuration in configurations {
                await #expect(throws: BrokerError.self) { try await Broker.start(configuration: configuration) }
            }
            await #expect {
                try await Broker.start(configuration: .access(passwords: wrong))
            } throws: { error in
                "\(error)".contains(wrong) && "\(error)".contains("line 1")
            }
        }
    }

    // MARK: The application's authenticator

    private final class TestAuthenticator: Authenticator {
        let body: @Sendable (AuthenticationRequest) async -> AuthenticationDecision
        let requests = Mutex<[AuthenticationRequest]>([])

        init(_ body: @escaping @Sendable (AuthenticationRequest) async -> AuthenticationDecision) { self.body = body }

        func authenticate(_ request: AuthenticationRequest) async -> AuthenticationDecision {
            self.requests.withLock { $0.append(request) }
            return await self.body(request)
        }
    }

    @Test("a custom authenticator can accept a client, refuse it, or leave the decision to the password file")
    func authenticator() async throws {
        try await TestFiles.run { files in
            let authenticator = TestAuthenticator { request in
                switch request.userName {
                case "good": .accept(AcceptedClient(userName: "renamed", grant: TopicGrant(publish: ["%u/%c"])))
                case "banned": .refuse(.banned)
                case "odd": .refuse(.success)
                case "wrong": .accept(AcceptedClient(userName: "wrong", grant: TopicGrant(publish: ["a/#/b"])))
                default: .pass
                }
            }
            let configuration = try BrokerConfiguration.access(passwords: files.writePasswords("alice")) {
                $0.access.authenticator = authenticator
            }
            try await TestBroker.run(configuration) { broker in
                let (client, response) = try await broker.response(.credentials("good", nil, id: "c1"))
                #expect(response.reason == .success)
                try await client.publish("renamed/c1", "x")
                try await client.send(.message("good/c1", "x", .atLeastOnce, id: 9))
                try await client.expectDenied(.pubAck, 9)
                try await broker.expectRefused(.credentials("banned", nil), .banned)
                try await broker.expectRefused(.credentials("odd", nil), .notAuthorized)
                try await broker.expectRefused(.credentials("wrong", nil), .notAuthorized)
                try await broker.user("alice").disconnect()
                try await broker.expectRefused(.credentials("alice", "x"), .badUserNameOrPassword)
                try await broker.expectRefused(.test("a"), .notAuthorized)
                let first = try #require(authenticator.requests.withLock { $0.first })
                #expect(first.clientID == "c1" && first.version == .v5 && first.listener == "mqtt")
                #expect(first.remoteAddress?.ipAddress == "127.0.0.1")
            }
        }
    }

    @Test("an unresponsive authenticator times out and does not block other clients")
    func unresponsiveAuthenticator() async throws {
        let authenticator = TestAuthenticator { request in
            guard request.userName == "slow" else { return .accept(AcceptedClient(userName: nil)) }
            await withUnsafeContinuation { (_: UnsafeContinuation<Void, Never>) in }
            return .pass
        }
        let clock = DecisionClock()
        let configuration = BrokerConfiguration.test {
            $0.access.authenticator = authenticator
            $0.access.decisionTimeout = .seconds(7)
            $0.access.decisionTimer = clock.timer
        }
        try await TestBroker.run(configuration) { broker in
            let slow = try await broker.client()
            try await slow.send(.connect(.credentials("slow", nil)))
            #expect(try await eventually { clock.count == 1 })
            _ = try await broker.connect("a")
            #expect(clock.end() == [.seconds(7), .seconds(7)])
            try await slow.expect(.connAck(ConnAck(sessionPresent: false, reason: .serverBusy)))
            try await slow.expectClosed()
        }
    }

    @Test("the connect timeout does not close a client whose authentication is pending")
    func slowerThanConnect() async throws {
        let authenticator = TestAuthenticator { _ in
            await withUnsafeContinuation { (_: UnsafeContinuation<Void, Never>) in }
            return .pass
        }
        try await TestBroker.run(.test { $0.access.authenticator = authenticator }) { broker in
            let client = try await broker.client()
            try await client.send(.connect(.test("a")))
            #expect(try await eventually { authenticator.requests.withLock { !$0.isEmpty } })
            for shard in broker.broker.shards {
                try await shard.eventLoop.submit {
                    for connection in shard.value.connections.values {
                        connection.timer = ConnectionTimer(now: shard.value.now)
                        connection.onTimer()
                        connection.login?.onLoginResult(.anonymous)
                    }
                }.get()
            }
            try await client.expectAccepted()
        }
    }

    @Test("a client whose credentials are revoked during authentication is refused")
    func revoked() async throws {
        try await TestFiles.run { files in
            let authenticator = TestAuthenticator { _ in
                await withUnsafeContinuation { (_: UnsafeContinuation<Void, Never>) in }
                return .pass
            }
            let configuration = try BrokerConfiguration.access(passwords: files.writePasswords("alice")) {
                $0.access.authenticator = authenticator
            }
            try await TestBroker.run(configuration) { broker in
                let client = try await broker.client()
                try await client.send(.connect(.credentials("alice", "alicepw")))
                #expect(try await eventually { authenticator.requests.withLock { !$0.isEmpty } })
                let old = TestFiles.hash("alicepw")
                for shard in broker.broker.shards {
                    try await shard.eventLoop.submit {
                        for connection in shard.value.connections.values {
                            connection.login?.onLoginResult(
                                .accepted(AcceptedClient(userName: "alice"), .password([old]))
                            )
                        }
                    }.get()
                }
                try await client.expect(.connAck(ConnAck(sessionPresent: false, reason: .notAuthorized)))
                try await client.expectClosed()
            }
        }
    }

    @Test("if a client disconnects during authentication, the authenticator is cancelled and no session remains")
    func abandoned() async throws {
        let isCalled = Mutex(false)
        let isCancelled = Mutex(false)
        let authenticator = TestAuthenticator { _ in
            isCalled.withLock { $0 = true }
            // The sleep ends early only when the task is cancelled.
            try? await Task.sleep(for: .seconds(3600))
            isCancelled.withLock { $0 = Task.isCancelled }
            return .accept(AcceptedClient(userName: nil))
        }
        let configuration = BrokerConfiguration.test {
            $0.access.authenticator = authenticator
            $0.access.decisionTimeout = .seconds(3600)
        }
        try await TestBroker.run(configuration) { broker in
            let client = try await broker.client()
            try await client.send(.connect(.test("a")))
            #expect(try await eventually { isCalled.withLock { $0 } })
            try await client.abort()
            #expect(try await eventually { isCancelled.withLock { $0 } })
            #expect(broker.sessionCount == 0)
        }
    }
}
