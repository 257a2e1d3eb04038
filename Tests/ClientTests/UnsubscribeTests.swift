import LocalBroker
import Logging
import Synchronization
import TestSupport
import Testing

@testable import DunlinClient

@Suite("Waiting for an unsubscription", .timeLimit(.minutes(2)))
struct UnsubscribeTests {
    private static let keeping: ReadingOptions = ReadingOptions(keepsSubscription: true)

    /// A client that has only the test's subscriptions.
    private static func configuration(_ server: TestServer) -> MQTTClientConfiguration {
        var configuration = server.client("c")
        configuration.learnsServers = false
        return configuration
    }

    private static func subscriptionCount(_ server: TestServer) async -> Int? {
        await server.broker.client("c")?.subscriptionCount
    }

    /// Runs a client of a server that accepts every connection with a session, and responds to UNSUBSCRIBE as told.
    private static func withScript(
        _ respond: @escaping @Sendable (Unsubscribe) -> [Packet],
        _ body: (MQTTClient, _ requests: () -> Int) async throws -> Void
    ) async throws {
        let server = ScriptedServer { packet in
            switch packet {
            case .connect: [.connAck(ConnAck(sessionPresent: true, reason: .success))]
            case .unsubscribe(let request): respond(request)
            default: []
            }
        }
        try await server.run { address in
            var configuration = MQTTClientConfiguration(servers: [address], clientID: "c")
            configuration.session = .persistent(expiry: nil)
            configuration.learnsServers = false
            configuration.logger.logLevel = .error
            configuration.reconnect.firstPause = .milliseconds(1)
            try await MQTTClient.withClient(configuration) { client in
                try await body(client) { server.received.count { if case .unsubscribe = $0 { true } else { false } } }
            }
        }
    }

    @Test("the subscriptions are gone when the call returns", arguments: [MQTTClientConfiguration.Version.v311, .v5])
    func removes(version: MQTTClientConfiguration.Version) async throws {
        try await TestServer.run { server in
            var configuration = Self.configuration(server)
            configuration.version = version
            configuration.filtersPerPacket = 2
            try await MQTTClient.withClient(configuration) { client in
                try await client.subscribe(to: "a", "b", options: Self.keeping) { _ in }
                #expect(await Self.subscriptionCount(server) == 2)
                client.unsubscribe(from: ["#/invalid"])
                try await client.unsubscribeAndWait(from: ["a", "unknown", "b"])
                #expect(await Self.subscriptionCount(server) == 0)
                try await client.unsubscribeAndWait(from: [])
            }
        }
    }

    @Test("a call before the first connection waits for it", arguments: [true, false])
    func disconnected(hasSession: Bool) async throws {
        try await TestServer.run { server in
            var configuration = Self.configuration(server)
            configuration.session = .persistent(expiry: .seconds(60))
            try await MQTTClient.withClient(configuration) { client in
                try await client.subscribe(to: "a", options: Self.keeping) { _ in }
            }
            configuration.startsNewSession = !hasSession
            let client = MQTTClient(configuration)
            let removing = Task { try await client.unsubscribeAndWait(from: ["a"]) }
            try await eventually("the request is queued") {
                try await client.eventLoop.submit { !client.shell.value.unsubscribing.isEmpty }.get()
            }
            async let running: Void = client.run()
            try await removing.value
            #expect(await Self.subscriptionCount(server) == 0)
            client.stop()
            try await running
        }
    }

    @Test("a filter that is invalid or in use is an invalid request", arguments: ["#/a", "a"])
    func invalid(filter: String) async throws {
        try await TestServer.run { server in
            try await MQTTClient.withClient(Self.configuration(server)) { client in
                try await client.subscribe(to: "a") { _ in
                    let error = await #expect(throws: MQTTError.self) {
                        try await client.unsubscribeAndWait(from: [filter])
                    }
                    #expect(error?.code == .invalidRequest)
                    #expect(await Self.subscriptionCount(server) == 1)
                }
            }
        }
    }

    @Test("a refusal names the filter and has the server's reason code")
    func refused() async throws {
        try await Self.withScript { request in
            [.unsubAck(UnsubAck(packetID: request.packetID, reasons: [.success, .notAuthorized]))]
        } _: { client, _ in
            let error = await #expect(throws: MQTTError.self) {
                try await client.unsubscribeAndWait(from: ["a", "secret"])
            }
            #expect(error?.code == .refused)
            #expect(error?.reason == .notAuthorized)
            #expect(error?.description.contains("secret") == true)
        }
    }

    @Test("the request is repeated if the connection ends before the response")
    func repeated() async throws {
        let isFirst = Atomic(true)
        try await Self.withScript { request in
            if isFirst.exchange(false, ordering: .relaxed) { return [.disconnect(Disconnect(reason: .serverBusy))] }
            return [.unsubAck(UnsubAck(packetID: request.packetID, reasons: [.success]))]
        } _: { client, requests in
            try await client.unsubscribeAndWait(from: ["a"])
            #expect(requests() == 2)
        }
    }

    @Test("cancelling the task or stopping the client ends the wait", arguments: [true, false])
    func interrupted(cancels: Bool) async throws {
        try await Self.withScript { _ in
            []
        } _: { client, requests in
            let removing = Task { try await client.unsubscribeAndWait(from: ["a"]) }
            try await eventually("the server has the request") { requests() == 1 }
            if cancels { removing.cancel() } else { client.stop() }
            let error = await #expect(throws: MQTTError.self) { try await removing.value }
            #expect(error == (cancels ? MQTTError.cancelled : MQTTError.ended))
        }
    }

    @Test("subscribing again withdraws a request that would be repeated, and fails its caller")
    func superseded() {
        var table = SubscriptionTable()
        table.unsubscriptions.add(["a"], for: 1)
        #expect(table.unsubscriptions.nextRequest(packetID: 1, countMax: 10)?.filters == ["a"])
        table.add(["a"], for: 2)
        table.onConnected(hasSession: true)
        #expect(table.unsubscriptions.nextRequest(packetID: 2, countMax: 10) == nil)
        #expect(table.unsubscriptions.takeCompletions().map(\.error) == [.inUse("a")])
    }
}
