import NIOCore
import NIOSSL
import Protocol
import Synchronization
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Client information for the application")
struct ClientInfoTests {
    /// Accepts every client with an attachment, and records the requests.
    private final class TestAuthenticator: Authenticator {
        let requests = Mutex<[AuthenticationRequest]>([])

        func authenticate(_ request: AuthenticationRequest) async -> AuthenticationDecision {
            self.requests.withLock { $0.append(request) }
            return .accept(AcceptedClient(userName: "u", attachment: "tenant of \(request.clientID)"))
        }
    }

    private func info(_ broker: TestBroker, _ id: String = "c") async throws -> ClientInfo {
        try #require(try await broker.connection(of: id) { $0.clientInfo() })
    }

    @Test("a value that the authenticator attaches is available in that connection's ClientInfo")
    func attachment() async throws {
        try await TestBroker.run(.test { $0.access.authenticator = TestAuthenticator() }) { broker in
            _ = try await broker.connect("c")
            _ = try await broker.connect("d")
            let info = try await self.info(broker)
            #expect(info.attachment as? String == "tenant of c" && info.userName == "u")
            #expect(try await self.info(broker) === info)
            #expect(try await self.info(broker, "d").attachment as? String == "tenant of d")
        }
    }

    @Test("without access control, a connection's ClientInfo is created only when it is first requested")
    func plain() async throws {
        try await TestBroker.run { broker in
            _ = try await broker.connected(.test("c", .v311, keepAlive: 9))
            #expect(try await broker.connection(of: "c") { $0.clientAccess == nil } == true)
            let info = try await self.info(broker)
            #expect(info.clientID == "c" && info.version == .v311 && info.listener == "mqtt" && info.userName == nil)
            #expect(info.remoteAddress?.ipAddress == "127.0.0.1")
            #expect(info.connect.keepAlive == 9 && info.connect.clientIdentifier == "c")
            #expect(info.attachment == nil && info.certificate == nil)
            #expect(try await self.info(broker) === info)
        }
    }

    @Test("a client can still publish and receive after its ClientInfo has been created on demand")
    func unchanged() async throws {
        try await TestBroker.run { broker in
            let (client, reader) = (try await broker.connect("c"), try await broker.connect("d"))
            for id in ["c", "d"] { _ = try await self.info(broker, id) }
            try await reader.subscribe("a")
            try await client.publish("a", "x")
            try await reader.expectMessage("a", "x")
            await broker.broker.reload()
            try await client.publish("a", "y")
            try await reader.expectMessage("a", "y")
        }
    }

    /// Passes `connect` directly to the connection that is waiting for its CONNECT.
    ///
    /// - Returns: false if no such connection exists yet.
    private func take(_ connect: Connect, _ broker: TestBroker) async throws -> Bool {
        for shard in broker.broker.shards {
            let isTaken = try await shard.eventLoop.submit {
                shard.value.beginTick()
                guard let connection = shard.value.connections.values.first else { return false }
                try connection.onConnect(connect)
                return true
            }.get()
            if isTaken { return true }
        }
        return false
    }

    @Test(
        "the authenticator and hooks see the whole CONNECT packet except its password",
        arguments: [true, false]
    )
    func connect(usesAuthenticator: Bool) async throws {
        let authenticator = TestAuthenticator()
        try await TestBroker.run(.test { if usesAuthenticator { $0.access.authenticator = authenticator } }) { broker in
            broker.broker.shared.access.keepsClientInfo.store(true, ordering: .relaxed)
            var connect = Connect.credentials("u", "secret")
            connect.properties.userProperties = [UserProperty("tenant", "7")]
            let client = try await broker.client()
            #expect(try await eventually { try await self.take(connect, broker) })
            try await client.expectAccepted()
            connect.password = nil
            #expect(try await broker.connection(of: "c") { $0.clientAccess?.identity.info?.connect } == connect)
            #expect(authenticator.requests.withLock { $0.map(\.connect) } == (usesAuthenticator ? [connect] : []))
        }
    }

    @Test("a client's certificate is known to the authenticator and to hooks")
    func certificate() async throws {
        try await TestCertificates.run { certificates in
            let authenticator = TestAuthenticator()
            let configuration = BrokerConfiguration.test {
                $0.access.authenticator = authenticator
                $0.listeners[0].tls = certificates.options(.optional)
            }
            try await TestBroker.run(configuration) { broker in
                let signed = try certificates.sign("meter 7")
                let bytes = try NIOSSLCertificate(bytes: Array(signed.certificatePEM.utf8), format: .pem).toDERBytes()
                for (id, certificate) in [("c", signed), ("d", nil)] as [(String, TestCertificates.Signed?)] {
                    let prepare = try TestTransport.tls(client: certificate)
                    let client = try await TestClient(to: broker.address, version: .v5, prepare: prepare)
                    try await client.send(.connect(.test(id)))
                    try await client.expectAccepted()
                    let expected = certificate == nil ? nil : bytes
                    #expect(authenticator.requests.withLock { $0.last?.certificate } == expected)
                    #expect(try await self.info(broker, id).certificate == expected)
                }
            }
        }
    }

    /// Accepts every client and stores its authentication data as the attachment.
    private struct Labels: EnhancedAuthenticator, EnhancedAuthentication {
        let method = "LABEL"

        func begin(_ request: AuthenticationRequest) -> any EnhancedAuthentication { self }

        func onData(_ data: [UInt8]?) async -> EnhancedAuthenticationStep {
            .accept(AcceptedClient(userName: "u", attachment: data), data: nil)
        }
    }

    @Test("re-authentication creates a new ClientInfo, which keeps the attached value unless a new one is attached")
    func reauthentication() async throws {
        try await TestBroker.run(.test { $0.access.enhancedAuthenticators = [Labels()] }) { broker in
            let connect = Connect.test("c") {
                $0.authenticationMethod = "LABEL"
                $0.authenticationData = [1]
            }
            let (client, _) = try await broker.connected(connect)
            var info = try await self.info(broker)
            #expect(info.attachment as? [UInt8] == [1])
            for (data, expected) in [([2], [2]), (nil, [2])] as [([UInt8]?, [UInt8])] {
                var auth = Auth(reason: .reAuthenticate)
                auth.properties.authenticationMethod = "LABEL"
                auth.properties.authenticationData = data
                try await client.send(.auth(auth))
                guard case .auth(let response) = try await client.next() else { throw TestClient.Failure.closed }
                #expect(response.reason == .success)
                let next = try await self.info(broker)
                #expect(next !== info && next.attachment as? [UInt8] == expected)
                info = next
            }
        }
    }

    @Test("an authenticator can be called with a hand-built request, without a broker")
    func request() async {
        let authenticator = TestAuthenticator()
        var connect = Connect.credentials("u", "secret", id: "")
        connect.will = Will(topic: "t", payload: [1])
        let request = AuthenticationRequest(clientID: "made up", userName: "u", password: [1], connect: connect)
        #expect(request.connect.will?.topic == "t" && request.connect.password == nil && request.password == [1])
        guard case .accept(let client) = await authenticator.authenticate(request) else {
            Issue.record("refused")
            return
        }
        #expect(client.attachment as? String == "tenant of made up")
        let plain = AuthenticationRequest(clientID: "c", userName: "u", version: .v311)
        #expect(plain.connect == Connect(version: .v311, clientIdentifier: "c", userName: "u"))
    }
}
