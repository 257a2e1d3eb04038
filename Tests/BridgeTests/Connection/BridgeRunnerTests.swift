import DunlinBridge
import DunlinBridgeCore
import LocalBroker
import Logging
import NIOCore
import Protocol
import TestSupport
import Testing

/// Tests bridge runners that connect two real brokers.
struct BridgeRunnerTests {
    private final class Site {
        static let logger = Logger(label: "test") { _ in SwiftLogNoOpLogHandler() }
        let local: Broker
        let remote: Broker
        let counters = BridgeCounters()
        let displacements = AsyncStream.makeStream(of: Void.self)
        var configuration: BridgeConfiguration
        private var runners: [BridgeRunner] = []

        private init() async throws {
            var settings = BrokerConfiguration()
            settings.listeners = [.init(host: "127.0.0.1", port: 0)]
            settings.shards = 1
            settings.logger = Self.logger
            self.remote = try await Broker.make(configuration: settings)
            settings.bridgePolicies = ["hq": BridgeSessionPolicy(queueBytes: 1 << 20)]
            self.local = try await Broker.make(configuration: settings)
            for broker in [self.local, self.remote] {
                try await broker.bindListeners()
                await broker.acceptClients()
            }
            let port = self.remote.address(ofListener: "mqtt")?.port ?? 0
            self.configuration = BridgeConfiguration(name: "hq", to: ["mqtt://127.0.0.1:\(port)"], clientID: "g")
            self.configuration.outgoing = [BridgeRule("a/#", as: "site/#", qos: .exactlyOnce)]
            self.configuration.maximumRetry = .seconds(1)
        }

        static func run(_ body: (Site) async throws -> Void) async throws {
            let site = try await Site()
            do { try await body(site) } catch { Issue.record(error) }
            for runner in site.runners { await runner.stop() }
            await site.local.stop()
            await site.remote.stop()
        }

        func start() async throws -> BridgeRunner {
            let displaced = self.displacements.continuation
            let runner = BridgeRunner(
                plan: try BridgePlan(self.configuration),
                broker: self.local,
                logger: Self.logger,
                counters: self.counters,
                peers: { PeerActivity() },
                onDisplaced: { displaced.yield() }
            )
            self.runners.append(runner)
            await runner.start()
            return runner
        }

        func client(of broker: Broker) async throws -> TestClient {
            let client = try await TestClient(to: try #require(broker.address(ofListener: "mqtt")), version: .v5)
            try await client.send(.connect(Connect(version: .v5, clientIdentifier: "test")))
            _ = try await client.next()
            return client
        }
    }

    @Test(
        "a bridge queues messages while its password file is missing, and sends them once the file appears",
        arguments: [BridgeConfiguration.Version.v5, .v311]
    )
    func messagesQueueUntilThePasswordFileAppears(version: BridgeConfiguration.Version) async throws {
        try await TestFiles.run { files in
            try await Site.run { site in
                site.configuration.version = version
                site.configuration.userName = "g"
                site.configuration.passwordFile = files.directory + "password"
                let runner = try await site.start()
                try await eventually("the error names the setting") {
                    runner.status.error?.contains("password-file") == true
                }
                let reader = try await site.client(of: site.remote)
                _ = try await reader.subscribe("site/#")
                try await site.client(of: site.local).publish("a/1", "queued")
                try files.write("password", "secret\n")
                let message = try await reader.nextMessage()
                #expect(message.topic == "site/1" && message.text == "queued")
                try await eventually("the message is counted") { site.counters.sent == 1 }
                #expect(runner.status.isConnected && runner.status.error == nil)
            }
        }
    }

    @Test("stopping a bridge sets its local and remote state topics to 0")
    func stoppingResetsBothStateTopics() async throws {
        try await Site.run { site in
            site.configuration.stateTopic = "state"
            site.configuration.localStateTopic = "state"
            let readers = [try await site.client(of: site.local), try await site.client(of: site.remote)]
            for reader in readers { _ = try await reader.subscribe("state") }
            let runner = try await site.start()
            #expect(try await readers[0].nextMessage().text == "0")
            for reader in readers { #expect(try await reader.nextMessage().text == "1") }
            await runner.stop()
            for reader in readers { #expect(try await reader.nextMessage().text == "0") }
        }
    }

    @Test(
        "starting a second instance of a bridge disconnects the first, but probing the remote broker does not",
        .timeLimit(.minutes(5))
    )
    func aSecondRunnerDisplacesTheFirstButAProbeDoesNot() async throws {
        try await Site.run { site in
            let first = try await site.start()
            try await eventually("the first connects") { first.status.isConnected }
            let plan = try BridgePlan(site.configuration)
            #expect(
                await BridgeRunner.probe(plan, counters: BridgeCounters(), on: site.local.bridgeEventLoop(for: "hq"))
            )
            #expect(first.status.isConnected)
            let second = try await site.start()
            for await _ in site.displacements.stream { break }
            #expect(!first.status.isConnected)
            try await eventually("the second connects") { second.status.isConnected }
        }
    }

    @Test(
        "the error for a bridge's invalid password, CA or certificate file names the setting",
        arguments: ["password-file", "tls-ca", "tls-cert"],
        ["", "two\nlines\n"]
    )
    func anInvalidFileIsReportedWithItsKey(key: String, contents: String) async throws {
        try await TestFiles.run { files in
            let path = try files.write("file", contents)
            var configuration = BridgeConfiguration(name: "hq", to: ["mqtts://a"], clientID: "g", outgoing: ["a"])
            configuration.userName = "g"
            if key == "password-file" { configuration.passwordFile = path }
            if key == "tls-ca" { configuration.caFile = path }
            if key == "tls-cert" { (configuration.certificateFile, configuration.privateKeyFile) = (path, path) }
            let error = #expect(throws: BridgeConfigurationError.self) { try BridgeRunner.checkFiles(configuration) }
            #expect(error?.key == key)
        }
    }
}
