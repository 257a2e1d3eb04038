import Logging
import NIOCore
import NIOPosix
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

/// A broker of three shards on a free port, for one test.
struct TestBroker {
    let broker: Broker
    let address: SocketAddress

    /// Runs a test against a broker and stops it.
    static func run(
        _ configuration: BrokerConfiguration = .test(),
        _ body: (TestBroker) async throws -> Void
    ) async throws {
        let broker = try await Broker.start(configuration: configuration)
        do {
            try await body(TestBroker(broker: broker, address: #require(broker.addresses.first)))
        } catch {
            await broker.stop()
            throw error
        }
        await broker.stop()
    }

    func client(_ version: ProtocolVersion = .v5, receiveBuffer: Int? = nil) async throws -> TestClient {
        try await TestClient(to: self.address, version: version, receiveBuffer: receiveBuffer)
    }

    /// Connects a client, expects it to be accepted, and returns it with its CONNACK.
    func connected(_ connect: Connect, receiveBuffer: Int? = nil) async throws -> (TestClient, ConnAck) {
        let client = try await self.client(connect.version, receiveBuffer: receiveBuffer)
        try await client.send(.connect(connect))
        guard case .connAck(let response) = try await client.next() else { throw TestClient.Failure.closed }
        #expect(response.reason == .success)
        return (client, response)
    }

    /// Connects a client with a clean session, or with a persistent one if `isPersistent` is true.
    func connect(
        _ id: String,
        _ version: ProtocolVersion = .v5,
        isPersistent: Bool = false,
        will: Will? = nil,
        keepAlive: UInt16 = 0,
        receiveBuffer: Int? = nil,
        _ configure: (inout Properties) -> Void = { _ in }
    ) async throws -> TestClient {
        try await self.connected(
            .test(id, version, isPersistent: isPersistent, will: will, keepAlive: keepAlive, configure),
            receiveBuffer: receiveBuffer
        ).0
    }

    /// Reconnects to a persistent session, and expects it to be present.
    func reconnect(
        _ id: String,
        _ version: ProtocolVersion = .v5,
        _ configure: (inout Properties) -> Void = { _ in },
        sourceLocation: SourceLocation = #_sourceLocation
    ) async throws -> TestClient {
        let (client, response) = try await self.connected(.test(id, version, isPersistent: true, configure))
        #expect(response.sessionPresent == (version != .v31), sourceLocation: sourceLocation)
        return client
    }

    /// The shard that a connected client is on.
    func shard(of id: String) async throws -> Int? {
        for shard in self.broker.shards {
            let isHere = try await shard.eventLoop.submit {
                shard.value.sessions[ClientID(text: id)]?.connection != nil
            }.get()
            if isHere { return try await shard.eventLoop.submit { shard.value.index }.get() }
        }
        return nil
    }

    /// Waits until all route changes are applied and every routed message has reached its sessions.
    ///
    /// An acknowledgement means only that the message is in the mailboxes of its receivers' shards. A shard may read its
    /// sockets first, so a later packet from another connection can overtake the message.
    func settle() async throws {
        let broker: Broker = self.broker
        let drained = broker.linkLoop.makePromise(of: Void.self)
        broker.linkLoop.execute { ShardDrain.run(from: broker.linkShard) { drained.succeed(()) } }
        try await drained.futureResult.get()
        try await eventually("route changes are applied") { broker.shared.routes.poll() }
    }

    /// Waits until the broker has noticed that a client's connection is closed. Until then it still sends messages there.
    func waitUntilOffline(_ id: String, sourceLocation: SourceLocation = #_sourceLocation) async throws {
        try await eventually("the client is offline", sourceLocation: sourceLocation) {
            try await self.shard(of: id) == nil
        }
    }

    /// The number of sessions, whether or not their clients are connected.
    var sessionCount: Int { self.broker.shared.directory.count }

    var statistics: ShardStatistics { get async { await self.broker.statistics() } }
}

extension BrokerConfiguration {
    /// Returns a configuration with three shards, a free port and no logging.
    static func test(_ configure: (inout BrokerConfiguration) -> Void = { _ in }) -> BrokerConfiguration {
        var configuration = BrokerConfiguration()
        configuration.shards = 3
        configuration.listeners = [.init(host: "127.0.0.1", port: 0)]
        configuration.logger.logLevel = .critical
        // A test may be scheduled very late when all tests run in parallel, so timeouts are long unless a test sets
        // them.
        configuration.connectTimeout = .seconds(1000)
        configuration.access.decisionTimeout = .seconds(1000)
        configuration.peerWaitMax = .seconds(1000)
        configuration.peerStallCheckInterval = .seconds(1000)
        configure(&configuration)
        return configuration
    }
}

extension Connect {
    static func test(
        _ id: String,
        _ version: ProtocolVersion = .v5,
        isPersistent: Bool = false,
        will: Will? = nil,
        keepAlive: UInt16 = 0,
        _ configure: (inout Properties) -> Void = { _ in }
    ) -> Connect {
        var connect = Connect(
            version: version,
            cleanStart: !isPersistent,
            keepAlive: keepAlive,
            clientIdentifier: id,
            will: will
        )
        if version == .v5, isPersistent { connect.properties.sessionExpiryInterval = 1000 }
        configure(&connect.properties)
        return connect
    }
}
