import NIOCore
import Protocol
import Synchronization
import TestSupport
import Testing

@testable import LocalBroker

@Suite("The application's authorizer")
struct AuthorizerTests {
    /// Allows topics that begin with "ok", and never responds for topics that begin with "never".
    private final class TestAuthorizer: Authorizer {
        private let state = Mutex<(requests: [AuthorizationRequest], denied: Set<String>)>(([], []))
        /// The topic whose decisions are blocked, and the calls that are waiting for it.
        private let blocked = Mutex<(topic: String?, waiters: [CheckedContinuation<Void, Never>])>((nil, []))

        var requests: [AuthorizationRequest] { self.state.withLock { $0.requests } }

        func block(_ topic: String) { self.blocked.withLock { $0.topic = topic } }

        func unblock() {
            let waiters = self.blocked.withLock { blocked in
                defer { blocked = (nil, []) }
                return blocked.waiters
            }
            for waiter in waiters { waiter.resume() }
        }

        private func waitWhileBlocked(_ topic: String) async {
            await withCheckedContinuation { continuation in
                let waits = self.blocked.withLock { blocked in
                    guard blocked.topic == topic else { return false }
                    blocked.waiters.append(continuation)
                    return true
                }
                if !waits { continuation.resume() }
            }
        }

        func deny(_ topic: String) { self.state.withLock { _ = $0.denied.insert(topic) } }

        func authorize(_ request: AuthorizationRequest) async -> AuthorizationDecision {
            let isDenied = self.state.withLock { state in
                state.requests.append(request)
                return state.denied.contains(request.topic)
            }
            if request.topic.hasPrefix("never") {
                await withUnsafeContinuation { (_: UnsafeContinuation<Void, Never>) in }
            }
            await self.waitWhileBlocked(request.topic)
            return !isDenied && request.topic.hasPrefix("ok") ? .allow : .deny
        }
    }

    private func run(_ body: (TestBroker, TestAuthorizer) async throws -> Void) async throws {
        try await self.run(\.access.decisionTimeout, .seconds(1000), body)
    }

    /// Runs a test with a `TestAuthorizer` and one changed broker setting.
    private func run<Value>(
        _ setting: WritableKeyPath<BrokerConfiguration, Value>,
        _ value: Value,
        _ body: (TestBroker, TestAuthorizer) async throws -> Void
    ) async throws {
        let authorizer = TestAuthorizer()
        let configuration = BrokerConfiguration.test {
            $0.access.authorizer = authorizer
            $0[keyPath: setting] = value
        }
        try await TestBroker.run(configuration) { try await body($0, authorizer) }
    }

    @Test("the authorizer's decisions apply to messages and subscriptions, and acknowledgements stay in packet order")
    func decisions() async throws {
        try await self.run { broker, authorizer in
            let client = try await broker.connect("c1")
            #expect(
                try await client.subscribe(
                    Subscription(filter: "ok/#", maximumQoS: .atLeastOnce),
                    Subscription(filter: "no/#", maximumQoS: .atLeastOnce),
                    Subscription(filter: "ok/a", maximumQoS: .atMostOnce)
                ) == [.grantedQoS1, .notAuthorized, .grantedQoS0]
            )
            try await client.send(
                .message("ok/1", "1", .atLeastOnce, id: 1),
                .message("no/1", "2", .atLeastOnce, id: 2),
                .message("ok/2", "3", .exactlyOnce, id: 3),
                .message("no/2", "4", .exactlyOnce, id: 4),
                .pingReq
            )
            var acks: [Packet] = []
            var messages: [String] = []
            while acks.count < 5 || messages.count < 2 {
                switch try await client.next() {
                case .publish(let publish)?: messages.append(publish.text)
                case .ack(let ack)?: acks.append(.ack(Ack(ack.kind, packetID: ack.packetID, reason: ack.reason)))
                case let packet?: acks.append(packet)
                case nil: throw TestClient.Failure.closed
                }
            }
            #expect(
                acks == [
                    .ack(Ack(.pubAck, packetID: 1)), .ack(Ack(.pubAck, packetID: 2, reason: .notAuthorized)),
                    .ack(Ack(.pubRec, packetID: 3)), .ack(Ack(.pubRec, packetID: 4, reason: .notAuthorized)), .pingResp,
                ]
            )
            #expect(messages == ["1", "3"])
            let first = try #require(authorizer.requests.first)
            #expect(first.action == .subscribe && first.topic == "ok/#" && first.clientID == "c1")
            #expect(
                authorizer.requests.contains {
                    $0.action == .publish(qos: .exactlyOnce, retain: false) && $0.topic == "ok/2"
                }
            )
        }
    }

    @Test("the authorizer's decisions are cached per topic, QoS and retain flag")
    func cached() async throws {
        try await self.run { broker, authorizer in
            let client = try await broker.connect("c1")
            for index in 0..<50 {
                try await client.publish("ok/\(index % 3)", "x")
                try await client.send(.message("no/\(index % 3)", "x", .atLeastOnce, id: 200))
                try await client.expectDenied(.pubAck, 200)
            }
            #expect(authorizer.requests.count == 6)
            try await client.publish("ok/1", "x", .exactlyOnce)
            try await client.publish("ok/1", "x", retain: true)
            #expect(authorizer.requests.count == 8)
        }
    }

    @Test("with a cache time of 0, the authorizer is called for every message")
    func uncached() async throws {
        try await self.run(\.access.decisionCache, .zero) { broker, authorizer in
            let client = try await broker.connect("c1")
            for _ in 0..<5 { try await client.publish("ok/1", "x") }
            #expect(authorizer.requests.count == 5)
            authorizer.deny("ok/1")
            try await client.send(.message("ok/1", "x", .atLeastOnce, id: 9))
            try await client.expectDenied(.pubAck, 9)
        }
    }

    @Test("messages published just before the connection closes are authorized and delivered")
    func closed() async throws {
        try await self.run { broker, _ in
            let subscriber = try await broker.connect("s")
            try await subscriber.subscribe("ok/#")
            for round in 0..<20 {
                let client = try await broker.connect("p\(round)")
                try await client.send(.message("ok/\(round)/1", "1"), .message("ok/\(round)/2", "2"))
                try await client.abort()
                try await subscriber.expectMessage("ok/\(round)/1", "1", .atMostOnce)
                try await subscriber.expectMessage("ok/\(round)/2", "2", .atMostOnce)
            }
            #expect(try await eventually { broker.sessionCount == 1 })
        }
    }

    @Test("an unresponsive authorizer causes a denial after the timeout and does not block other clients")
    func unresponsive() async throws {
        let clock = DecisionClock()
        try await self.run(\.access.decisionTimer, clock.timer) { broker, _ in
            let slow = try await broker.connect("slow")
            try await slow.send(.message("never", "x", .atLeastOnce, id: 1), .pingReq)
            #expect(try await eventually { clock.count == 1 })
            let quick = try await broker.connect("quick")
            try await quick.publish("ok/1", "x")
            #expect(clock.end() == [.seconds(1000), .seconds(1000)])
            try await slow.expectDenied(.pubAck, 1)
            try await slow.expect(.pingResp)
            async let response = slow.subscribe("never/#")
            #expect(try await eventually { clock.count == 3 })
            _ = clock.end()
            #expect(try await response == [.notAuthorized])
        }
    }

    @Test("when too many authorizer decisions are pending, further messages and subscriptions are denied")
    func busy() async throws {
        try await self.run(\.access.maximumPendingDecisions, 0) { broker, authorizer in
            let client = try await broker.connect("c1")
            try await client.send(.message("ok/1", "x", .atLeastOnce, id: 1), .pingReq)
            try await client.expectDenied(.pubAck, 1)
            try await client.expect(.pingResp)
            #expect(try await client.subscribe("ok/#") == [.notAuthorized])
            #expect(authorizer.requests.isEmpty)
        }
    }

    @Test(
        "if the authorizer times out, an MQTT 3 publisher is disconnected without an acknowledgement and can resend",
        arguments: [QoS.atLeastOnce, .exactlyOnce]
    )
    func timeoutInMQTT3(qos: QoS) async throws {
        let clock = DecisionClock()
        try await self.run(\.access.decisionTimer, clock.timer) { broker, authorizer in
            let subscriber = try await broker.connect("s")
            try await subscriber.subscribe("ok/#", .atMostOnce)
            let client = try await broker.connect("p", .v311, isPersistent: true)
            authorizer.block("ok/1")
            let before = clock.count
            try await client.send(.message("ok/1", "x", qos, id: 1), .message("ok/2", "later", qos, id: 2))
            #expect(try await eventually { clock.count > before })
            _ = clock.end()
            try await client.expectClosed()
            authorizer.unblock()
            let back = try await broker.reconnect("p", .v311)
            try await back.send(.message("ok/1", "x", qos, id: 1))
            try await subscriber.expectMessage("ok/1", "x", .atMostOnce)
            try await subscriber.expectNothing()
        }
    }

    @Test("if the authorizer is overloaded, an MQTT 3 client is disconnected for publishing at QoS 1, but not at QoS 0")
    func overloadInMQTT3() async throws {
        try await self.run(\.access.maximumPendingDecisions, 0) { broker, _ in
            let client = try await broker.connect("p", .v311)
            try await client.send(.message("ok/1", "x"), .pingReq)
            try await client.expect(.pingResp)
            try await client.send(.message("ok/1", "x", .atLeastOnce, id: 1))
            try await client.expectClosed()
            try await broker.expectRefused(.test("w", will: Will(topic: "ok", payload: [])), .serverBusy)
        }
    }

    @Test("the authorizer is not called for topics that the ACL denies")
    func rulesFirst() async throws {
        try await TestFiles.run { files in
            let path = try files.write("rules", "topic ok/a/#\n")
            try await self.run(\.access.aclFile, path) { broker, authorizer in
                let client = try await broker.connect("c1")
                #expect(try await client.subscribe("ok/b") == [.notAuthorized])
                #expect(try await client.subscribe("ok/a/#") == [.grantedQoS1])
                try await client.send(.message("ok/b", "x", .atLeastOnce, id: 9))
                try await client.expectDenied(.pubAck, 9)
                #expect(authorizer.requests.map(\.topic) == ["ok/a/#"])
            }
        }
    }

    @Test("a client connects without its will if the authorizer denies that")
    func will() async throws {
        try await self.run { broker, _ in
            for topic in ["no", "ok"] {
                let client = try await broker.connect("c1", will: Will(topic: topic, payload: []))
                #expect(try await broker.connection(of: "c1") { $0.will != nil } == (topic == "ok"))
                try await client.abort()
            }
        }
    }

    @Test(
        "if authorizing a resumed session times out, the client is refused as busy and loses no subscription",
        arguments: [ProtocolVersion.v311, .v5]
    )
    func notChecked(version: ProtocolVersion) async throws {
        let clock = DecisionClock()
        try await self.run(\.access.decisionTimer, clock.timer) { broker, authorizer in
            let client = try await broker.connect("c1", version, isPersistent: true)
            try await client.subscribe("ok/1")
            try await client.subscribe("ok/2")
            try await client.disconnect()
            let publisher = try await broker.connect("p")
            try await publisher.publish("ok/1", "x")
            authorizer.block("ok/2")
            let busy: ReasonCode = version == .v5 ? .serverBusy : .serverUnavailable
            let before = clock.count
            async let refused: Void = broker.expectRefused(.test("c1", version, isPersistent: true), busy)
            #expect(try await eventually { clock.count > before })
            _ = clock.end()
            try await refused
            authorizer.unblock()
            try await publisher.publish("ok/2", "y")
            let back = try await broker.reconnect("c1", version)
            try await back.expectMessage("ok/1", "x")
            try await back.expectMessage("ok/2", "y")
            try await publisher.publish("ok/1", "z")
            try await back.expectMessage("ok/1", "z")
        }
    }

    @Test("a will is not published if the ACL is reloaded to deny it while the client is still connecting")
    func willWhileConnecting() async throws {
        try await TestFiles.run { files in
            let path = try files.write("rules", "topic ok/#\n")
            try await self.run(\.access.aclFile, path) { broker, authorizer in
                let watcher = try await broker.connect("w")
                try await watcher.subscribe("ok/will")
                let client = try await broker.connect("c1", isPersistent: true)
                try await client.subscribe("ok/1")
                try await client.disconnect()
                authorizer.block("ok/1")
                let back = try await broker.client()
                let will = Will(topic: "ok/will", payload: [])
                try await back.send(.connect(.test("c1", isPersistent: true, will: will)))
                #expect(try await eventually { authorizer.requests.count { $0.topic == "ok/1" } == 2 })
                try files.write("rules", "topic read ok/#\n")
                await broker.broker.reload()
                _ = await broker.statistics
                authorizer.unblock()
                guard case .connAck(let response) = try await back.next() else { throw TestClient.Failure.closed }
                #expect(response.reason == .success && response.sessionPresent)
                try await back.abort()
                #expect(try await eventually { try await broker.shard(of: "c1") == nil })
                try await watcher.expectNothing()
            }
        }
    }

    @Test("a session's subscriptions are authorized again when its client reconnects")
    func comesBack() async throws {
        try await self.run { broker, authorizer in
            let client = try await broker.connect("c1", isPersistent: true)
            try await client.subscribe("ok/1")
            try await client.subscribe("ok/2")
            try await client.disconnect()
            authorizer.deny("ok/1")
            let back = try await broker.reconnect("c1")
            let publisher = try await broker.connect("p")
            try await broker.broker.publish(Message("ok/1", "denied"))
            try await publisher.publish("ok/2", "x")
            try await back.expectMessage("ok/2", "x")
            let state = try await broker.shard(of: "c1")
            let shard = broker.broker.shards[try #require(state)]
            let filters = try await shard.eventLoop.submit {
                shard.value.sessions[ClientID(text: "c1")]?.state.subscriptions.count
            }.get()
            #expect(filters == 2)
        }
    }
}
