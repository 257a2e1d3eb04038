import Dunlin
import DunlinClient
import DunlinConsole
import Foundation
import Logging
import NIOCore
import NIOPosix
import NIOSSL
import TestSupport
import Testing
import X509

@Suite("Certificates and keys in memory", .timeLimit(.minutes(5)))
struct InMemoryPEMTests {
    /// A certificate, its key and its CA.
    private struct Identity {
        let certificate: InMemoryPEM
        let key: InMemoryPEM
        let ca: InMemoryPEM

        var listener: BrokerConfiguration.Listener.TLSOptions {
            .init(
                certificatePEM: self.certificate,
                privateKeyPEM: self.key,
                caPEM: self.ca,
                clientCertificates: .required
            )
        }
    }

    private let issuer: TestCertificates
    private let log: LogLines = LogLines(level: .trace)

    init() throws {
        self.issuer = TestCertificates(directory: "", ca: try TestCertificates.makeCA("plant"))
    }

    private func identity(_ signed: TestCertificates.Signed) throws -> Identity {
        Identity(
            certificate: InMemoryPEM(try signed.certificatePEM),
            key: InMemoryPEM(Data(signed.keyPEM.utf8)),
            ca: InMemoryPEM(Array(try self.issuer.ca.certificatePEM.utf8))
        )
    }

    private func identity(_ name: String) throws -> Identity { try self.identity(self.issuer.sign(name)) }

    /// A node whose listeners `mqtt` and `wss` require client certificates.
    private func node(_ name: String, _ identity: Identity) -> ClusterNodeConfiguration {
        var node = ClusterNodeConfiguration.test(name)
        node.broker.listeners = [
            .init(host: "127.0.0.1", port: 0, tls: identity.listener),
            .init(name: "wss", host: "127.0.0.1", port: 0, tls: identity.listener, webSocket: .init()),
        ]
        (node.logger, node.broker.logger, node.linkLogger) = (self.log.logger, self.log.logger, self.log.logger)
        return node
    }

    private func client(
        _ identity: Identity,
        port: Int?,
        over transport: ServerAddress.Transport = .tls
    ) -> MQTTClientConfiguration {
        let server = ServerAddress(transport, host: "localhost", port: port)
        var client = MQTTClientConfiguration(servers: [server], clientID: "press")
        client.logger = self.log.logger
        client.reconnect.isEnabled = false
        client.tls.trustPEM = identity.ca
        client.tls.certificatePEM = identity.certificate
        client.tls.privateKeyPEM = identity.key
        return client
    }

    private static func bridge(_ identity: Identity, port: Int) -> BridgeConfiguration {
        var bridge = BridgeConfiguration(
            name: "hq",
            to: ["mqtts://localhost:\(port)"],
            clientID: "gateway",
            outgoing: ["plant/#"]
        )
        bridge.caPEM = identity.ca
        bridge.certificatePEM = identity.certificate
        bridge.privateKeyPEM = identity.key
        return bridge
    }

    private static func run(
        _ configuration: ClusterNodeConfiguration,
        _ body: (ClusterNode) async throws -> Void
    ) async throws {
        let node = try await ClusterNode.start(configuration)
        do {
            try await body(node)
        } catch {
            Issue.record(error)
        }
        await node.stop()
    }

    private static func publish(_ configuration: MQTTClientConfiguration) async throws {
        try await MQTTClient.withClient(configuration) { client in
            _ = try await client.publish(Message("plant/temperature", "21.5", qos: .atLeastOnce))
        }
    }

    /// Whether a TLS server presents this certificate.
    private static func presents(_ signed: TestCertificates.Signed, at address: SocketAddress?) async throws -> Bool {
        let (leaves, continuation) = AsyncStream<NIOSSLCertificate?>.makeStream()
        var configuration = TLSConfiguration.makeClientConfiguration()
        configuration.trustRoots = .certificates([])
        configuration.certificateVerification = .noHostnameVerification
        let context = try NIOSSLContext(configuration: configuration)
        let bootstrap = ClientBootstrap(group: MultiThreadedEventLoopGroup.singleton).channelInitializer { channel in
            channel.eventLoop.makeCompletedFuture {
                let handler = try NIOSSLClientHandler(
                    context: context,
                    serverHostname: nil,
                    customVerificationCallback: { chain, result in
                        continuation.yield(chain.first)
                        result.succeed(.failed)
                    }
                )
                try channel.pipeline.syncOperations.addHandler(handler)
            }
        }
        try await bootstrap.connect(to: try #require(address)).get().closeFuture.get()
        continuation.finish()
        let expected = try NIOSSLCertificate(bytes: Array(signed.certificatePEM.utf8), format: .pem)
        return await leaves.contains(expected)
    }

    /// Whether the text has any line of the encoded key.
    private static func reveals(_ signed: TestCertificates.Signed, in text: String) -> Bool {
        signed.keyPEM.split(separator: "\n").contains { $0.count == 64 && text.contains($0) }
    }

    @Test("a client and a broker authenticate each other over TLS and secure WebSocket")
    func mutual() async throws {
        try await Self.run(self.node("a", self.identity("localhost"))) { node in
            for (listener, transport) in [("mqtt", ServerAddress.Transport.tls), ("wss", .secureWebSocket)] {
                let port = node.broker.address(ofListener: listener)?.port
                var client = self.client(try self.identity("press"), port: port, over: transport)
                // Memory takes precedence over a path.
                client.tls.trustFile = "/nonexistent"
                try await Self.publish(client)

                var anonymous = client
                (anonymous.tls.certificatePEM, anonymous.tls.privateKeyPEM) = (nil, nil)
                await #expect(throws: MQTTError.self) { try await Self.publish(anonymous) }
                client.tls.trustPEM = InMemoryPEM(try TestCertificates.makeCA("other").certificatePEM)
                await #expect(throws: MQTTError.self) { try await Self.publish(client) }
            }
        }
    }

    @Test("a bridge forwards messages over mutual TLS, and picks up a renewed certificate without a reload")
    func bridge() async throws {
        try await Self.run(self.node("remote", self.identity("localhost"))) { remote in
            let port = try #require(remote.broker.address(ofListener: "mqtt")?.port)
            let identity = try self.identity(self.issuer.sign("gateway", daysLeft: -1))
            var gateway = ClusterNodeConfiguration.test("gateway")
            gateway.logger = self.log.logger
            gateway.bridges = [Self.bridge(identity, port: port)]
            gateway.bridges[0].maximumRetry = .seconds(1)
            try await Self.run(gateway) { node in
                let health = await node.health()
                #expect(await health.contains { $0.alerts.contains { $0.message.contains("'gateway' of bridge hq") } })
                let renewed = try self.issuer.sign("gateway")
                identity.certificate.replace(with: try renewed.certificatePEM)
                identity.key.replace(with: renewed.keyPEM)
                try await node.broker.publish(Message("plant/temperature", "21.5", qos: .atLeastOnce))
                try await eventually("the remote broker acknowledges the message") {
                    await node.bridges().contains { $0.sent == 1 && $0.queuedMessages == 0 }
                }
            }
        }
    }

    @Test("two nodes exchange messages over links with certificates")
    func links() async throws {
        func member(_ name: String, join: [String]) throws -> ClusterNodeConfiguration {
            var node = ClusterNodeConfiguration.test(name, join: join)
            let own = try self.identity(name)
            node.linkCertificates = .init(certificatePEM: own.certificate, privateKeyPEM: own.key, caPEM: own.ca)
            (node.gossipProfile, node.linkLogger) = (.wan, self.log.logger)
            return node
        }
        try await Self.run(member("a", join: [])) { first in
            try await Self.run(member("b", join: [try #require(first.addresses["gossip"])])) { second in
                #expect(await first.broker.reloadFiles().isEmpty)
                try await first.broker.publish(Message("plant/state", "on", qos: .atLeastOnce, retain: true))
                let reader = try await TestClient(
                    to: #require(second.broker.address(ofListener: "mqtt")),
                    version: .v311
                )
                try await reader.send(.connect(Connect(version: .v311, clientIdentifier: "reader")))
                _ = try await reader.next()
                try await reader.subscribe("plant/#")
                #expect(try await reader.nextMessage().text == "on")
                #expect(self.log.contains("protection=certificate"))
            }
        }
    }

    @Test("a reload keeps the certificate of a listener and the console until a valid one replaces it")
    func renewal() async throws {
        let (old, new) = (try self.issuer.sign("localhost", daysLeft: -1), try self.issuer.sign("localhost"))
        let identity = try self.identity(old)
        try await Self.run(self.node("a", identity)) { node in
            var settings = ConsoleConfiguration()
            (settings.port, settings.logger) = (0, self.log.logger)
            (settings.certificatePEM, settings.privateKeyPEM) = (identity.certificate, identity.key)
            let console = Console(configuration: settings)
            try await console.start()
            console.attach(node)
            func expectInUse(_ signed: TestCertificates.Signed) async throws {
                #expect(try await Self.presents(signed, at: node.broker.address(ofListener: "mqtt")))
                #expect(try await Self.presents(signed, at: console.address))
                let expiry = Int(signed.certificate.notValidAfter.timeIntervalSince1970)
                #expect(node.broker.certificateExpirySeconds["mqtt"] == expiry)
            }
            #expect(self.log.contains("the certificate in memory has expired"))
            #expect(await node.broker.reloadFiles().isEmpty)
            try await expectInUse(old)

            identity.certificate.replace(with: try new.certificatePEM)
            await node.broker.reload()
            #expect(self.log.lines(with: "keeping the previous version", "does not match").count >= 3)
            try await expectInUse(old)

            identity.key.replace(with: Data(new.keyPEM.utf8))
            await node.broker.reload()
            try await expectInUse(new)
            await console.stop()
        }
        for signed in [old, new] { #expect(!Self.reveals(signed, in: self.log.lines.joined())) }
    }

    @Test("the periodic check reloads contents only after they are replaced")
    func periodicCheck() {
        let pem = InMemoryPEM("one")
        let reloader = FileReloader(logger: self.log.logger)
        reloader.add("certificate", files: [PEMSource.memory(pem)]) {}
        for _ in 0..<3 { reloader.check(always: false) }
        #expect(self.log.lines.isEmpty)
        pem.replace(with: "two")
        for _ in 0..<3 { reloader.check(always: false) }
        #expect(self.log.lines(with: "reloaded certificate (memory)").count == 1)
    }

    @Test("invalid contents fail the start of a listener, a bridge and a client, with an error that omits the key")
    func errors() async throws {
        let signed = try self.issuer.sign("localhost")
        let good = try self.identity(signed)
        let truncated = InMemoryPEM(signed.keyPEM.utf8.dropLast(40))
        let examples: [(Identity, listener: String, client: String)] = [
            (Identity(certificate: good.key, key: good.key, ca: good.ca), "no PEM certificate", "BEGIN CERTIFICATE"),
            (Identity(certificate: good.certificate, key: truncated, ca: good.ca), "no END line", "BEGIN PRIVATE KEY"),
            (Identity(certificate: good.certificate, key: good.key, ca: InMemoryPEM("")), "in-memory CA", "is empty"),
            (Identity(certificate: good.ca, key: good.key, ca: good.ca), "does not match", "does not match"),
        ]
        for (identity, listenerText, clientText) in examples {
            var gateway = ClusterNodeConfiguration.test("gateway")
            gateway.bridges = [Self.bridge(identity, port: 1)]
            let (node, client) = (self.node("a", identity), self.client(identity, port: 1))
            let errors: [((any Error)?, String)] = [
                (await #expect(throws: (any Error).self) { await (try ClusterNode.start(node)).stop() }, listenerText),
                (
                    await #expect(throws: ClusterNodeError.self) { await (try ClusterNode.start(gateway)).stop() },
                    clientText
                ),
                (await #expect(throws: MQTTError.self) { try await Self.publish(client) }, clientText),
            ]
            for case (let error?, let expected) in errors {
                #expect("\(error)".contains(expected) && "\(error)".contains("memory"), "\(error)")
                #expect(!Self.reveals(signed, in: String(reflecting: error)))
            }
        }
    }

    @Test("a certificate without its key is an error for a client, a bridge and the console")
    func missingKey() async throws {
        let identity = try self.identity("localhost")
        var client = self.client(identity, port: 1)
        client.tls.privateKeyPEM = nil
        let clientError = await #expect(throws: MQTTError.self) { try await Self.publish(client) }
        #expect(clientError?.description.contains("certificatePEM requires privateKeyPEM") == true)

        var gateway = ClusterNodeConfiguration.test("gateway")
        gateway.bridges = [Self.bridge(identity, port: 1)]
        gateway.bridges[0].privateKeyPEM = nil
        let bridgeError = await #expect(throws: ClusterNodeError.self) { await (try ClusterNode.start(gateway)).stop() }
        #expect(bridgeError?.description.contains("the certificate needs its private key") == true)

        var settings = ConsoleConfiguration()
        settings.certificatePEM = identity.certificate
        let consoleError = #expect(throws: ConsoleError.self) { try Console(configuration: settings).check() }
        #expect(consoleError?.description.contains("privateKeyPEM") == true)
    }

    @Test("a key that is given as a path does not appear in the error")
    func keyAsPath() async throws {
        let signed = try self.issuer.sign("localhost")
        var node = self.node("a", try self.identity(signed))
        node.broker.listeners[0].tls?.privateKeyPEM = nil
        node.broker.listeners[0].tls?.privateKeyFile = signed.keyPEM
        let error = try await #require(throws: (any Error).self) { await (try ClusterNode.start(node)).stop() }
        #expect("\(error)".contains("PEM text instead of a path"))
        #expect(!Self.reveals(signed, in: "\(error)"))
    }

    @Test("descriptions and dumps do not reveal the contents")
    func descriptions() throws {
        let identity = try self.identity("localhost")
        var text: String = ""
        dump(identity.key, to: &text)
        #expect(text == "- in-memory PEM #0\n")
        #expect(String(reflecting: identity.listener).contains("privateKeyPEM: Optional(in-memory PEM)"))
    }
}
