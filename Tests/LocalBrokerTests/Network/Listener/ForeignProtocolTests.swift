import NIOCore
import Protocol
import Support
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Other protocols on an MQTT listener")
struct ForeignProtocolTests {
    @Test(
        "non-MQTT protocols such as TLS, HTTP and SSH are recognized by their first bytes",
        arguments: [
            ([0x16, 0x03, 0x01, 0x00, 0xA5], .tls), (Array("GET / HTTP/1.1\r\n".utf8), .http),
            (Array("OPTIONS * HTTP/1.1\r\n".utf8), .http), (Array("CONNECT h:443 HTTP/1.1\r\n".utf8), .http),
            (Array("PRI * HTTP/2.0\r\n".utf8), .http), (Array("SSH-2.0-x\r\n".utf8), .ssh),
            (Array("PROXY TCP4 10.0.0.1 10.0.0.2 1 2\r\n".utf8), .proxyHeader),
            ([0x0D, 0x0A, 0x0D, 0x0A, 0x00, 0x0D, 0x0A, 0x51, 0x55, 0x49, 0x54, 0x0A, 0x21, 0x11], .proxyHeader),
            (Array("EHLO h\r\n".utf8), .text("EHLO")), (Array("AMQP\0\0\u{9}\u{1}".utf8), .text("AMQP")),
            ([0xC0, 0x00], .other(0xC0)), ([0x30, 0x41, 0x00, 0x03], .other(0x30)), ([0x47], .other(0x47)),
        ] as [([UInt8], ForeignProtocol)]
    )
    func beginnings(bytes: [UInt8], foreign: ForeignProtocol) {
        #expect(ForeignProtocol(beginning: ByteBuffer(bytes: bytes)) == foreign)
    }

    @Test(
        "bytes that could begin a CONNECT are never classified as another protocol",
        arguments: [[], [0x10], [0x10, 0x03], [0x1F, 0x0E], [0x16], [0x16, 0x0E]] as [[UInt8]]
    )
    func connects(bytes: [UInt8]) {
        #expect(ForeignProtocol(beginning: ByteBuffer(bytes: bytes)) == nil)
    }

    @Test(
        "a non-MQTT connection is closed after its first bytes, and the log says what arrived or which flag to use",
        arguments: [
            ("GET / HTTP/1.1\r\n", "HTTP", "--ws-port"), ("\u{16}\u{3}\u{1}", "TLS", "--mqtts-port"),
            ("SSH-2.0-x\r\n", "SSH", "on the MQTT listener"),
            ("PROXY TCP4 ", "PROXY protocol header", "--mqtt-proxy-protocol"),
            ("AMQP\0\0\u{9}\u{1}", "CONNECT", "'AMQP'"), ("P", "CONNECT", "0x50"),
        ]
    )
    func closed(text: String, name: String, advice: String) async throws {
        let log = LogLines()
        // The connect timeout is 1,000 seconds, so it cannot be what closes the connection.
        try await TestBroker.run(.test { $0.logger = log.logger }) { broker in
            let wire = try await TestWire(to: broker.address)
            try await wire.send(text)
            try await wire.expectClosed()
            #expect(wire.bytes == [])
            #expect(log.lines.count == 1)
            #expect(log.lines(with: "info ", "address=", name, advice).count == 1)
            #expect(await broker.statistics.protocolErrors == 1)
        }
    }

    @Test(
        "if unencrypted MQTT or HTTP arrives on a TLS port, the log names the flag for the right port",
        arguments: [("GET / HTTP/1.1\r\n\r\n", "--wss-port"), ("\u{10}\u{C}\u{0}\u{4}MQTT\u{4}\u{2}", "--mqtt-port")]
    )
    func plainOnTLS(text: String, advice: String) async throws {
        let log = LogLines()
        try await TestCertificates.run { certificates in
            let configuration = BrokerConfiguration.test {
                $0.logger = log.logger
                $0.listeners = [.init(name: "mqtts", host: "127.0.0.1", port: 0, tls: certificates.options())]
            }
            try await TestBroker.run(configuration) { broker in
                let wire = try await TestWire(to: broker.address)
                try await wire.send(text)
                try await wire.expectClosed()
                #expect(log.lines(with: "info ", "listener mqtts", advice).count == 1)
                #expect(await broker.statistics.tlsFailures == 1)
            }
        }
        #expect(ForeignProtocol(handshakeFailure: "TLS handshake failed: no shared cipher") == nil)
    }

    @Test("many HTTP requests to an MQTT port do not flood the log")
    func flood() async throws {
        let log = LogLines()
        let configuration = BrokerConfiguration.test {
            $0.shards = 1
            $0.logger = log.logger
        }
        try await TestBroker.run(configuration) { broker in
            let shard = try #require(broker.broker.shards.first)
            try await shard.eventLoop.submit {
                shard.value.limits.clientLines = WindowedRateLimit(limit: ShardLimits.clientLinesMax, in: .hours(1))
            }.get()
            for _ in 0..<(ShardLimits.clientLinesMax + 20) {
                let wire = try await TestWire(to: broker.address)
                try await wire.send("GET / HTTP/1.1\r\n\r\n")
                try await wire.expectClosed()
            }
            #expect(log.lines.count == ShardLimits.clientLinesMax)
        }
    }
}
