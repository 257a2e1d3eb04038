import Dunlin
import DunlinConsole
import NIOCore
import TestSupport
import Testing

@Suite("Durations and aliases in the configurations", .timeLimit(.minutes(5)))
struct ConfigurationDurationTests {
    private typealias Setting = (
        duration: WritableKeyPath<ClusterNodeConfiguration, Duration>,
        seconds: KeyPath<ClusterNodeConfiguration, Int>,
        minimum: Int
    )

    private static let huge: Duration = .seconds(Int64.max) * 4
    private static let bridge: BridgeConfiguration = BridgeConfiguration(
        name: "hq",
        to: ["mqtt://127.0.0.1"],
        clientID: "gateway",
        outgoing: ["plant/#"]
    )

    @Test("each duration reads and writes its number of seconds")
    func seconds() {
        let settings: [Setting] = [
            (\.drain, \.drainSeconds, 0),
            (\.drainNotice, \.drainNoticeSeconds, 0),
            (\.failoverReplay, \.failoverReplaySeconds, 0),
            (\.broker.connectTimeout, \.broker.connectTimeoutSeconds, 1),
            (\.broker.refusalDelay, \.broker.refusalDelaySeconds, 0),
            (\.broker.systemInterval, \.broker.systemIntervalSeconds, 0),
            (\.broker.hooks.timeout, \.broker.hooks.timeoutSeconds, 1),
            (\.broker.access.decisionTimeout, \.broker.access.decisionTimeoutSeconds, 1),
            (\.broker.access.decisionCache, \.broker.access.decisionCacheSeconds, 0),
            (\.bridges[0].keepAlive, \.bridges[0].keepAliveSeconds, 0),
            (\.bridges[0].sessionExpiry, \.bridges[0].sessionExpirySeconds, 0),
            (\.bridges[0].maximumRetry, \.bridges[0].maximumRetrySeconds, 0),
            (\.bridges[0].acknowledgementTimeout, \.bridges[0].acknowledgementTimeoutSeconds, 0),
        ]
        for setting in settings {
            var node = ClusterNodeConfiguration()
            node.bridges = [Self.bridge]
            node[keyPath: setting.duration] = .milliseconds(41_001)
            #expect(node[keyPath: setting.seconds] == 42)
            #expect(node[keyPath: setting.duration] == .seconds(42))
            node[keyPath: setting.duration] = .seconds(-1)
            #expect(node[keyPath: setting.seconds] == setting.minimum)
        }
    }

    @Test("nil means no limit for the session expiry, and zero disables persistent sessions")
    func sessionExpiry() {
        var broker = BrokerConfiguration()
        let cases: [(Duration?, UInt32, Duration?)] = [
            (.zero, 0, .zero), (nil, .max, nil), (.milliseconds(1), 1, .seconds(1)), (Self.huge, .max, nil),
        ]
        for (assigned, seconds, read) in cases {
            broker.maximumSessionExpiryInterval = assigned
            #expect(broker.maximumSessionExpiry == seconds)
            #expect(broker.maximumSessionExpiryInterval == read)
        }
    }

    @Test("the maximum keep alive fits MQTT's field, and is never the 0 that disables keep alive")
    func keepAlive() {
        var broker = BrokerConfiguration()
        let cases: [(Duration?, UInt16?)] = [(.zero, 1), (nil, nil), (.seconds(90), 90), (Self.huge, .max)]
        for (assigned, seconds) in cases {
            broker.maximumKeepAliveInterval = assigned
            #expect(broker.maximumKeepAlive == seconds)
            #expect(broker.maximumKeepAliveInterval == seconds.map { .seconds($0) })
        }
    }

    @Test("the will delay and the queue age are optional")
    func optionals() {
        var (broker, bridge) = (BrokerConfiguration(), Self.bridge)
        (broker.failoverWillDelay, bridge.queueAge) = (.milliseconds(1500), .milliseconds(2500))
        #expect(broker.failoverWillDelaySeconds == 2 && broker.failoverWillDelay == .seconds(2))
        #expect(bridge.queueAgeSeconds == 3 && bridge.queueAge == .seconds(3))
        (broker.failoverWillDelay, bridge.queueAge) = (nil, nil)
        #expect(broker.failoverWillDelaySeconds == nil && bridge.queueAgeSeconds == nil)
    }

    @Test("storage times are rounded up to milliseconds")
    func milliseconds() {
        var broker = BrokerConfiguration()
        broker.writeDelay = .microseconds(1)
        #expect(broker.writeDelayMilliseconds == 1)
        broker.writeDelay = Self.huge
        #expect(broker.writeDelay == .seconds(2))
        #expect(StorageSync.every(.seconds(1.5)) == .interval(milliseconds: 1500))
        #expect(StorageSync.every(.zero) == .interval(milliseconds: 1))
    }

    @Test("the times of a flap limit are at least one second")
    func flapLimit() {
        var limit = BrokerConfiguration.FlapLimit(connects: 5, within: .zero, holdOff: .seconds(30))
        #expect(limit == .init(connects: 5, withinSeconds: 1, holdOffSeconds: 30))
        (limit.within, limit.holdOff) = (.seconds(20), .zero)
        #expect(limit.within == .seconds(20) && limit.holdOff == .seconds(1))
    }

    @Test("a duration outside a bridge's range is an error")
    func outOfRange() {
        var bridge = Self.bridge
        bridge.sessionExpiry = Self.huge
        bridge.maximumRetry = Self.huge
        #expect(#expect(throws: BridgeConfigurationError.self) { try bridge.validate() }?.key == "retry-max")
    }

    @Test("a node with the longest durations serves a client")
    func longestDurations() async throws {
        var configuration = ClusterNodeConfiguration.test("node")
        configuration.broker.connectTimeout = Self.huge
        configuration.broker.systemInterval = Self.huge
        configuration.broker.maximumKeepAliveInterval = Self.huge
        configuration.broker.flapLimit = .init(connects: 5, within: Self.huge, holdOff: Self.huge)
        configuration.broker.hooks.timeout = Self.huge
        configuration.broker.hooks.subscribe = { _, _ in .accept }
        let node = try await ClusterNode.start(configuration)
        do {
            let address = try #require(node.broker.address(ofListener: "mqtt"))
            let client = try await TestClient(to: address, version: .v311)
            try await client.send(.connect(Connect(version: .v311, clientIdentifier: "sensor")))
            guard case .connAck? = try await client.next() else { throw TestClient.Failure.closed }
            try await client.subscribe("plant/#")
            try await node.broker.publish(Message("plant/line1", "21.5", qos: .atLeastOnce))
            try await client.expectMessage("plant/line1", "21.5")
        } catch {
            Issue.record(error)
        }
        await node.stop()
    }

    @Test("the standard names share their values with the released ones")
    func aliases() {
        var (node, bridge, console) = (ClusterNodeConfiguration(), Self.bridge, ConsoleConfiguration())
        var tls = BrokerConfiguration.Listener.TLSOptions(certificateFile: "node.crt", privateKeyFile: "node.key")
        node.gossipProfile = .wan
        node.linkCertificates = .init(certificateFile: "node.crt", privateKeyFile: "node.key", caFile: "link.crt")
        (bridge.caFile, console.caFile, tls.caFile) = ("bridge.crt", "console.crt", "tls.crt")
        #expect(node.gossipPace == .wan)
        #expect(node.linkCertificates?.authorityFile == "link.crt")
        #expect(node.linkCertificates?.caFile == "link.crt")
        #expect([bridge.authorityFile, console.authorityFile] == ["bridge.crt", "console.crt"])
        #expect(tls.authorityFile == "tls.crt")
        #expect(PasswordHash.dummy == .nobody)
    }
}
