import Foundation
import LocalBroker
import Logging
import NIOCore
import Protocol
import TestSupport
import Testing

@testable import DunlinAuth
@testable import DunlinClient

@Suite("A client and a broker", .timeLimit(.minutes(2)))
struct ClientTests {
    /// Makes a client send itself one message at each QoS.
    private static func talk(_ configuration: MQTTClientConfiguration) async throws {
        try await MQTTClient.withClient(configuration) { client in
            try await client.subscribe(to: Subscription(filter: "a/+", maximumQoS: .exactlyOnce)) { messages in
                for qos in QoS.allCases { try await client.publish(Message("a/\(qos.rawValue)", "x", qos: qos)) }
                var iterator = messages.makeAsyncIterator()
                for qos in QoS.allCases {
                    let message = try #require(try await iterator.next())
                    #expect(message.topic == "a/\(qos.rawValue)")
                    #expect(message.text == "x")
                    #expect(message.qos == qos)
                }
            }
        }
    }

    @Test(
        "the client exchanges messages in every MQTT version",
        arguments: [MQTTClientConfiguration.Version.v31, .v311, .v5, .newest]
    )
    func versions(version: MQTTClientConfiguration.Version) async throws {
        try await TestServer.run { server in
            var configuration = server.client("c")
            configuration.version = version
            try await Self.talk(configuration)
        }
    }

    @Test("the client connects over TLS, WebSocket and secure WebSocket, and rejects an untrusted server")
    func transports() async throws {
        try await TestCertificates.run { certificates in
            let tls = BrokerConfiguration.Listener.TLSOptions(
                certificateFile: certificates.certificateFile,
                privateKeyFile: certificates.keyFile
            )
            try await TestServer.run { broker in
                broker.listeners = [
                    .init(name: "tls", host: "127.0.0.1", port: 0, tls: tls),
                    .init(name: "ws", host: "127.0.0.1", port: 0, webSocket: .init()),
                    .init(name: "wss", host: "127.0.0.1", port: 0, tls: tls, webSocket: .init()),
                ]
            } _: { server in
                let transports: [(String, ServerAddress.Transport)] = [
                    ("tls", .tls), ("ws", .webSocket), ("wss", .secureWebSocket),
                ]
                for (listener, transport) in transports {
                    var configuration = server.client("c", listener: listener, over: transport)
                    configuration.tls.trustFile = certificates.caFile
                    try await Self.talk(configuration)
                }
                // A server whose certificate has no trusted CA is rejected.
                var untrusting = server.client("c", listener: "tls", over: .tls)
                untrusting.reconnect.isEnabled = false
                let error = await #expect(throws: MQTTError.self) { try await Self.talk(untrusting) }
                #expect(error?.code == .notConnected)
                #expect(error?.description.contains("certificate verify failed") == true)
            }
        }
    }

    @Test("the client presents its certificate to a server that requires one")
    func certificate() async throws {
        try await TestCertificates.run { certificates in
            var tls = BrokerConfiguration.Listener.TLSOptions(
                certificateFile: certificates.certificateFile,
                privateKeyFile: certificates.keyFile
            )
            tls.clientCertificates = .required
            tls.caFile = certificates.caFile
            let signed = try certificates.sign("press-4")
            try certificates.write(signed.certificatePEM, to: "client.pem")
            try certificates.write(signed.keyPEM, to: "client-key.pem")
            try await TestServer.run { [tls] in
                $0.listeners[0].tls = tls
            } _: { server in
                var configuration = server.client("c", over: .tls)
                configuration.tls.trustFile = certificates.caFile
                configuration.reconnect.isEnabled = false
                // Without a certificate, the connection fails.
                await #expect(throws: MQTTError.self) { try await Self.talk(configuration) }
                configuration.tls.certificateFile = certificates.path("client.pem")
                configuration.tls.privateKeyFile = certificates.path("client-key.pem")
                try await Self.talk(configuration)
            }
        }
    }

    @Test("the client resumes its session when the server closes the connection")
    func reconnects() async throws {
        try await TestServer.run { server in
            var configuration = server.client("c")
            configuration.session = .persistent(expiry: .seconds(60))
            try await MQTTClient.withClient(configuration) { client in
                try await client.subscribe(to: Subscription(filter: "a", maximumQoS: .exactlyOnce)) { messages in
                    var iterator = messages.makeAsyncIterator()
                    for number in 0..<20 {
                        if number % 5 == 4 { _ = await server.broker.disconnect("c", text: "test") }
                        try await client.publish(Message("a", "\(number)", qos: .exactlyOnce))
                        let message = try #require(try await iterator.next())
                        #expect(message.text == "\(number)")
                        #expect(!message.followsGap)
                    }
                }
            }
        }
    }

    @Test("if the server has lost the session, the client resubscribes and flags the next message as following a gap")
    func lostSession() async throws {
        try await TestServer.run { server in
            var configuration = server.client("c")
            configuration.session = .persistent(expiry: .seconds(60))
            try await MQTTClient.withClient(configuration) { client in
                try await client.subscribe(to: Subscription(filter: "a", maximumQoS: .atLeastOnce)) { messages in
                    var iterator = messages.makeAsyncIterator()
                    #expect(await server.broker.deleteSession("c"))
                    // Messages are lost until the client has subscribed again, so keep publishing.
                    let publishing = Task {
                        while !Task.isCancelled {
                            try await server.broker.publish(Message("a", "x", qos: .atLeastOnce))
                            try await Task.sleep(for: .milliseconds(1))
                        }
                    }
                    let message = try #require(try await iterator.next())
                    publishing.cancel()
                    #expect(message.followsGap)
                }
            }
        }
    }

    @Test("if the server refuses the password, the client fails with the server's reason code instead of retrying")
    func finalResponse() async throws {
        struct Nobody: Authenticator {
            func authenticate(_ request: AuthenticationRequest) async -> AuthenticationDecision {
                .refuse(.badUserNameOrPassword)
            }
        }
        try await TestServer.run {
            $0.access.authenticator = Nobody()
        } _: { server in
            for version in [MQTTClientConfiguration.Version.v311, .v5] {
                var configuration = server.client("c")
                configuration.version = version
                configuration.credentials = .password("u", "p")
                let error = await #expect(throws: MQTTError.self) {
                    try await MQTTClient.withClient(configuration) { client in
                        try await client.publish(Message("a", "x", qos: .atLeastOnce))
                    }
                }
                #expect(error?.code == .refused)
                #expect(error?.reason == .badUserNameOrPassword)
            }
        }
    }

    @Test("the client's SCRAM login succeeds only with the correct password and MQTT 5")
    func scram() async throws {
        try await TemporaryDirectory.with { directory in
            let path = directory + "/passwords"
            try Data("ada:\(PasswordHash.make(password: "right", iterations: 4096))\n".utf8)
                .write(to: URL(fileURLWithPath: path))
            try await TestServer.run {
                $0.access.passwordFile = path
            } _: { server in
                var configuration = server.client("c")
                configuration.credentials = .scram("ada", "right")
                try await Self.talk(configuration)
                configuration.credentials = .scram("ada", "wrong")
                let error = await #expect(throws: MQTTError.self) { try await Self.talk(configuration) }
                #expect(error?.code == .refused)
                configuration.version = .v311
                let other = await #expect(throws: MQTTError.self) { try await Self.talk(configuration) }
                #expect(other?.description.contains("MQTT 5") == true)
            }
        }
    }

    @Test("the client fails over to another cluster member that the server has announced")
    func members() async throws {
        try await TestServer.run { other in
            let address = "127.0.0.1:\(other.broker.address(ofListener: "mqtt")?.port ?? 0)"
            try await TestServer.run(members: address) { server in
                try await MQTTClient.withClient(server.client("c")) { client in
                    try await eventually("the client has heard of it") { client.statistics.messagesReceived == 1 }
                    await server.broker.stop()
                    try await client.publish(Message("a", "x", qos: .atLeastOnce))
                    #expect(try await other.broker.status().publishesReceived == 1)
                }
            }
        }
    }

    @Test("an offline client refuses QoS 0 messages, but queues QoS 1 messages and sends them once it connects")
    func offline() async throws {
        // No other test uses this address, so the port stays free between the two servers.
        let host = "127.0.0.77"
        var port = 0
        try await TestServer.run {
            $0.listeners[0].host = host
        } _: { server in
            port = server.broker.address(ofListener: "mqtt")?.port ?? 0
        }
        var configuration = MQTTClientConfiguration(servers: [ServerAddress(.tcp, host: host, port: port)])
        configuration.reconnect.firstPause = .seconds(0.01)
        configuration.reconnect.longestPause = .seconds(0.02)
        configuration.logger = Logger(label: "test") { _ in SwiftLogNoOpLogHandler() }
        try await MQTTClient.withClient(configuration) { client in
            // The client may connect before a subscriber could, so the messages are retained.
            for number in 0..<10 {
                try await client.enqueue(Message("a/\(number)", "\(number)", qos: .atLeastOnce, retain: true))
            }
            let error = await #expect(throws: MQTTError.self) { try await client.publish(Message("a", "x")) }
            #expect(error?.code == .notConnected)
            try await TestServer.run {
                $0.listeners[0].host = host
                $0.listeners[0].port = port
            } _: { server in
                try await client.publish(Message("a", "last", qos: .atLeastOnce, retain: true))
                #expect(await server.broker.retainedMessage("a")?.text == "last")
                for number in 0..<10 {
                    #expect(await server.broker.retainedMessage("a/\(number)")?.text == "\(number)")
                }
            }
        }
    }

    @Test("the client refuses an invalid topic or filter at once")
    func invalid() async throws {
        try await TestServer.run { server in
            try await MQTTClient.withClient(server.client("c")) { client in
                for topic in ["", "a/+", "#", "a\u{0}"] {
                    let error = await #expect(throws: MQTTError.self) { try await client.publish(Message(topic, "x")) }
                    #expect(error?.code == .invalidRequest)
                }
                let error = await #expect(throws: MQTTError.self) {
                    try await client.subscribe(to: Subscription(filter: "a/#/b", maximumQoS: .atMostOnce)) { _ in }
                }
                #expect(error?.code == .invalidRequest)
            }
        }
    }

    @Test("the client keeps sending pings while the application is not reading its messages")
    func slowReader() async throws {
        try await TestServer.run { server in
            var configuration = server.client("c")
            configuration.keepAlive = .seconds(4)
            try await MQTTClient.withClient(configuration) { client in
                try await client.subscribe(to: Subscription(filter: "a", maximumQoS: .atLeastOnce)) { messages in
                    for number in 0..<2 { try await client.publish(Message("a", "\(number)", qos: .atLeastOnce)) }
                    var iterator = messages.makeAsyncIterator()
                    #expect(try await iterator.next()?.text == "0")
                    // Three pings take longer than the server would wait for an idle client.
                    let pings = try await server.broker.status().packetsReceived
                    try await eventually("three pings") {
                        try await server.broker.status().packetsReceived >= pings + 3
                    }
                    #expect(client.isConnected)
                    #expect(try await iterator.next()?.text == "1")
                }
            }
        }
    }

    @Test("when a client sends many MQTT 5 requests concurrently, each request gets its own response")
    func requests() async throws {
        try await TestServer.run { server in
            try await MQTTClient.withClient(server.client("asking")) { requester in
                try await MQTTClient.withClient(server.client("answering")) { responder in
                    let responses = Task {
                        try await responder.respond(to: Subscription(filter: "sum", maximumQoS: .atLeastOnce)) {
                            request in
                            Message("", "\(request.text.split(separator: "+").compactMap { Int($0) }.reduce(0, +))")
                        }
                    }
                    try await eventually("somebody listens") {
                        let sumRequest = Message("sum", "1+2", qos: .atLeastOnce)
                        let response = try? await requester.request(sumRequest, timeout: .milliseconds(100))
                        return response?.text == "3"
                    }
                    try await withThrowingTaskGroup { group in
                        for number in 0..<50 {
                            group.addTask {
                                let response = try await requester.request(
                                    Message("sum", "\(number)+1", qos: .atLeastOnce)
                                )
                                #expect(response.text == "\(number + 1)")
                            }
                        }
                        try await group.waitForAll()
                    }
                    responses.cancel()
                }
            }
        }
    }

    @Test("a message that the application failed to process is delivered again after the client restarts")
    func unfinished() async throws {
        struct Failure: Error {}
        try await TestServer.run { server in
            var configuration = server.client("c")
            configuration.session = .persistent(expiry: .seconds(60))
            let orders = Subscription(filter: "orders", maximumQoS: .exactlyOnce)
            await #expect(throws: Failure.self) {
                try await MQTTClient.withClient(configuration) { client in
                    try await client.subscribe(to: orders) { messages in
                        for number in 0..<3 {
                            try await client.publish(Message("orders", "\(number)", qos: .exactlyOnce))
                        }
                        for try await message in messages where message.text == "1" { throw Failure() }
                    }
                }
            }
            // This client simulates the application's next process.
            try await MQTTClient.withClient(configuration) { client in
                try await client.subscribe(to: orders) { messages in
                    var iterator = messages.makeAsyncIterator()
                    let again = try await iterator.next()
                    #expect(again?.text == "1")
                    let next = try await iterator.next()
                    #expect(next?.text == "2")
                }
            }
        }
    }

    @Test("if the application acknowledges messages out of order, the client still sends the PUBACKs in message order")
    func manual() async throws {
        try await TestServer.run { server in
            var configuration = server.client("c")
            configuration.receiveMaximum = 2
            try await MQTTClient.withClient(configuration) { client in
                let all = Subscription(filter: "a", maximumQoS: .atLeastOnce)
                try await client.subscribe(to: all, options: .init(acknowledging: .manual)) { messages in
                    for number in 0..<4 { try await client.publish(Message("a", "\(number)", qos: .atLeastOnce)) }
                    var iterator = messages.makeAsyncIterator()
                    let first = try #require(try await iterator.next())
                    let second = try #require(try await iterator.next())
                    // The server's window stays full until the first message is acknowledged.
                    #expect(await second.acknowledge())
                    #expect(try await server.broker.status().publishesSent == 2)
                    #expect(await first.acknowledge())
                    #expect(try await iterator.next()?.text == "2")
                }
            }
        }
    }

    @Test("the client sends its queued messages before DISCONNECT")
    func disconnect() async throws {
        try await TestServer.run { server in
            try await MQTTClient.withClient(server.client("c")) { client in
                // QoS 0 is refused until there is a connection, so wait for one with a QoS 1 message.
                try await client.publish(Message("first", "x", qos: .atLeastOnce))
                for number in 0..<2000 {
                    try await client.enqueue(
                        Message("a/\(number)", "x", qos: number % 2 == 0 ? .atMostOnce : .atLeastOnce)
                    )
                }
            }
            #expect(try await server.broker.status().publishesReceived == 2001)
        }
    }

    @Test("a publish in a cancelled task fails without waiting for a server")
    func cancelled() async throws {
        let client = MQTTClient(MQTTClientConfiguration(servers: ["mqtt://127.0.0.1:1"]))
        let publishing = Task {
            withUnsafeCurrentTask { $0?.cancel() }
            try await client.publish(Message("a", "x", qos: .atLeastOnce))
        }
        let error = await #expect(throws: MQTTError.self) { try await publishing.value }
        #expect(error?.code == .ended)
    }
}
