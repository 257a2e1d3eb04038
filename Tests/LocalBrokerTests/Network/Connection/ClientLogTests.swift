import Logging
import NIOCore
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Log lines about clients")
struct ClientLogTests {
    private static func run(
        _ log: LogLines,
        _ configure: (inout BrokerConfiguration) -> Void = { _ in },
        _ body: (TestBroker) async throws -> Void
    ) async throws {
        let configuration = BrokerConfiguration.test {
            $0.logger = log.logger
            configure(&$0)
        }
        try await TestBroker.run(configuration, body)
    }

    // MARK: Connecting and disconnecting

    @Test("a takeover is logged at info level with the client ID and both addresses")
    func takeover() async throws {
        let log = LogLines()
        try await Self.run(log) { broker in
            let first = try await broker.connect("a", isPersistent: true)
            let from = try #require(first.channel.localAddress?.port)
            let second = try await broker.reconnect("a")
            try await first.expectClosed(.sessionTakenOver)
            let to = try #require(second.channel.localAddress?.port)
            #expect(log.lines.count == 1)
            let line = try #require(log.lines(with: "info ", "client=a", "taken over").first)
            let parts = line.split(separator: " connected from ")
            #expect(parts.count == 2 && parts[0].contains(":\(from)") && parts[1].contains(":\(to)"))
        }
    }

    /// A way to end a client's connection, and the reason that the log should give.
    struct End: Sendable, CustomTestStringConvertible {
        var testDescription: String
        var body: @Sendable (TestClient, TestBroker) async throws -> Void
    }

    @Test(
        "connects and disconnects are logged at debug level, with the reason",
        arguments: [
            End(testDescription: "by the client, 0x00") { client, _ in try await client.disconnect() },
            End(testDescription: "by the client, 0x04") { client, _ in
                try await client.disconnect(.disconnectWithWillMessage)
            },
            End(testDescription: "connection lost") { client, _ in try await client.abort() },
            End(testDescription: "by the broker, 0x82 protocol error") { client, _ in
                try await client.send(.connect(.test("c")))
            },
            End(testDescription: "by the broker, 0x8E session taken over") { _, broker in _ = try await broker.user("c")
            },
            End(testDescription: "by the broker, 0x8B server shutting down") { _, broker in
                await broker.broker.closeClients()
            },
        ]
    )
    func disconnects(end: End) async throws {
        let log = LogLines(level: .debug)
        try await TestFiles.run { files in
            let path = try files.writePasswords("c")
            try await Self.run(log, { $0.access.passwordFile = path }) { broker in
                let client = try await broker.user("c")
                let port = try #require(client.channel.localAddress?.port)
                #expect(log.lines(with: "debug ", ":\(port)", "client=c", "user=c", "client connected").count == 1)
                try await end.body(client, broker)
                #expect(
                    try await eventually {
                        log.lines(with: "debug ", ":\(port)", "client=c", "user=c", "disconnected", end.testDescription)
                            .count == 1
                    }
                )
            }
        }
    }

    @Test("connects and disconnects are not logged at info level", arguments: [ProtocolVersion.v311, .v5])
    func quiet(version: ProtocolVersion) async throws {
        let log = LogLines()
        try await Self.run(log) { broker in
            try await broker.connect("a", version).disconnect()
            try await broker.connect("b", version).abort()
            #expect(try await eventually { broker.sessionCount == 0 })
            #expect(log.lines == [])
        }
    }

    // MARK: Refused clients

    @Test("a refused login is logged with the user name, in which newlines are escaped")
    func refusedLogin() async throws {
        let log = LogLines()
        try await TestFiles.run { files in
            let path = try files.writePasswords("alice")
            try await Self.run(log, { $0.access.passwordFile = path }) { broker in
                for (user, password) in [("alice", "wrong"), ("eve\nnotice", "x")] {
                    try await broker.expectRefused(.credentials(user, password), .badUserNameOrPassword)
                }
                #expect(log.lines(with: "warning ", "client=c", "user=alice", "wrong user name or password").count == 1)
                #expect(log.lines(with: "warning ", "client=c", "user=eve\\u{a}notice").count == 1)
            }
        }
    }

    @Test("an oversized packet is logged with its size and the setting that limits it", arguments: [true, false])
    func tooLarge(isConnect: Bool) async throws {
        let log = LogLines()
        let limits: (inout BrokerConfiguration) -> Void = {
            $0.maximumPacketSize = 1000
            $0.maximumConnectSize = 300
        }
        try await Self.run(log, limits) { broker in
            if isConnect {
                let wire = try await TestWire(to: broker.address)
                try await wire.send([0x10, 0xAA, 0x02])
                try await wire.expectClosed()
                #expect(log.lines(with: "warning ", "301 bytes", "limit of 300", "--max-connect-size").count == 1)
            } else {
                let client = try await broker.connect("a")
                try await client.send(bytes: ByteBuffer(bytes: [0x30, 0x80, 0x10]))
                try await client.expectClosed(.packetTooLarge)
                let text = "2051 bytes exceeds the limit of 1000"
                #expect(log.lines(with: "warning ", "client=a", text, "--max-packet-size").count == 1)
            }
        }
    }

    @Test("an oversized WebSocket frame is logged with its size and the setting that limits it")
    func tooLargeFrame() async throws {
        let log = LogLines()
        let webSocket: (inout BrokerConfiguration) -> Void = { $0.listeners[0].webSocket = .init() }
        try await Self.run(log, webSocket) { broker in
            let client = try await TestWebSocket.open(broker)
            try await client.connect("a")
            try await client.send([0x82, 0xFF, 0, 0, 0, 0, 0x7F, 0xFF, 0xFF, 0xFF])
            try await client.wire.expectClosed()
            #expect(log.lines(with: "warning ", "client=a", "2147483647 bytes", "--max-packet-size").count == 1)
        }
    }
}
