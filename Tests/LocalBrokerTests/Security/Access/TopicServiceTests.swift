import NIOCore
import Protocol
import Synchronization
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Topics that an external service authorizes")
struct TopicServiceTests {
    /// Admits every user, and allows topics that begin with "ok".
    private final class Service: AuthenticationService, TopicService {
        let cacheSeconds = 100_000
        private let state = Mutex<(isDown: Bool, requests: [TopicRequest])>((false, []))

        var requests: [TopicRequest] { self.state.withLock { $0.requests } }

        func setDown(_ isDown: Bool) { self.state.withLock { $0.isDown = isDown } }

        func logIn(_ request: AuthenticationRequest) async -> ServiceLogin {
            .accepted(AcceptedClient(userName: request.userName), topics: self)
        }

        func authorize(_ request: TopicRequest) async -> TopicDecision {
            self.state.withLock { state in
                state.requests.append(request)
                if state.isDown { return .unavailable }
                return request.topic.hasPrefix("ok") ? .allowed : .denied
            }
        }
    }

    private func run(_ body: (TestBroker, Service) async throws -> Void) async throws {
        let service = Service()
        let configuration = BrokerConfiguration.test {
            $0.access.service = service
            $0.access.decisionTimeout = .seconds(1000)
        }
        try await TestBroker.run(configuration) { try await body($0, service) }
    }

    private func login(_ id: String, _ version: ProtocolVersion = .v5, will: Will? = nil) -> Connect {
        var connect = Connect.test(id, version, isPersistent: true, will: will)
        connect.userName = id
        return connect
    }

    @Test(
        "a client that publishes while the authorization service is down is disconnected without an acknowledgement",
        arguments: [ProtocolVersion.v311, .v5],
        [QoS.atLeastOnce, .exactlyOnce]
    )
    func publisher(version: ProtocolVersion, qos: QoS) async throws {
        try await self.run { broker, service in
            let (client, _) = try await broker.connected(self.login("p", version))
            service.setDown(true)
            try await client.send(.message("ok", "x", qos, id: 1))
            try await client.expectClosed(version == .v5 ? .serverBusy : nil)
        }
    }

    @Test("a client that subscribes while the authorization service is down is disconnected, but keeps its session")
    func subscriber() async throws {
        try await self.run { broker, service in
            let (client, _) = try await broker.connected(self.login("s"))
            #expect(try await client.subscribe("ok/#") == [.grantedQoS1])
            service.setDown(true)
            try await client.send(
                .subscribe(
                    Subscribe(packetID: 9, subscriptions: [Subscription(filter: "ok/2", maximumQoS: .atMostOnce)])
                )
            )
            try await client.expectClosed(.serverBusy)
            service.setDown(false)
            let (publisher, _) = try await broker.connected(self.login("p"))
            try await publisher.publish("ok/1", "queued")
            service.setDown(true)
            try await broker.expectRefused(self.login("s"), .serverBusy)
            try await broker.expectRefused(self.login("w", will: Will(topic: "ok", payload: [])), .serverBusy)
            service.setDown(false)
            let (resumed, response) = try await broker.connected(self.login("s"))
            #expect(response.sessionPresent)
            #expect(try await resumed.nextMessage().text == "queued")
            #expect(service.requests.last?.qos == 1)
        }
    }

    @Test("the authorization service's publish decisions are cached, and still apply during an outage")
    func cache() async throws {
        try await self.run { broker, service in
            let (client, _) = try await broker.connected(self.login("p"))
            for _ in 0..<2 {
                for number in 0..<50 { try await client.send(.message("ok/\(number)", "x")) }
                try await client.send(.message("no", "x", .atLeastOnce, id: 1))
                try await client.expectDenied(.pubAck, 1)
                service.setDown(true)
            }
            #expect(service.requests.count == 51)
        }
    }

    @Test("the cache of the authorization service's decisions is bounded, and its entries expire")
    func cacheLimits() {
        let access = ServiceAccess(Service())
        let checks = (0...ServiceAccess.responsesMax).map { TopicCheck(kind: 0, topic: Array("\($0)".utf8)) }
        for check in checks { access.remember([check: true], until: .uptimeNanoseconds(2)) }
        let counts = [1, 2].map { now in checks.count { access.response(to: $0, now: .uptimeNanoseconds(now)) != nil }
        }
        #expect(counts == [ServiceAccess.responsesMax, 0])
    }

    @Test("each of many filters in one query gets its own decision from the authorization service")
    func manyFilters() async {
        let checks = (0..<50).map {
            TopicCheck(kind: TopicCheck.subscribe, topic: Array(($0 % 2 == 0 ? "ok/\($0)" : "no/\($0)").utf8))
        }
        let responses = AuthorizationResults()
        #expect(await TopicAuthorization(service: Service(), clientID: "c").query(checks, into: responses))
        for (index, check) in checks.enumerated() { #expect(responses[check] == index.isMultiple(of: 2)) }
    }
}
