import NIOCore
import NIOEmbedded
import TestSupport
import Testing

@testable import LocalBroker

@Suite("The request that opens a WebSocket")
struct WebSocketRequestTests {
    struct Case: Sendable, CustomTestStringConvertible {
        var testDescription: String
        var request: String
        /// The expected HTTP status.
        var status: Int
        var path = "/mqtt"
        var origins = WebSocketOrigins.any
    }

    /// Returns the result, which is nil for an incomplete request, and the bytes after the request in its last read.
    static func read(
        _ bytes: [UInt8],
        inPiecesOf size: Int = 1 << 20,
        path: String = "/mqtt",
        origins: WebSocketOrigins = .any
    ) throws -> (decision: WebSocketRequest.Decision?, rest: String) {
        var result: (decision: WebSocketRequest.Decision?, rest: String) = (nil, "")
        let reader = WebSocketRequestReader(
            path: path,
            origins: origins,
            mayBuffer: { _ in true },
            onDecision: { decision, rest in result = (decision, String(buffer: rest)) }
        )
        let channel = EmbeddedChannel()
        try channel.pipeline.syncOperations.addHandler(reader)
        for start in stride(from: 0, to: bytes.count, by: size) where result.decision == nil {
            try channel.writeInbound(ByteBuffer(bytes: bytes[start..<min(start + size, bytes.count)]))
        }
        let isClean = try channel.finish().isClean
        #expect(isClean)
        return result
    }

    static func status(_ decision: WebSocketRequest.Decision?) -> Int {
        switch decision {
        case .none: 0
        case .some(.accept): 101
        case .some(.refuse(let status, _)): status
        }
    }

    static let valid = TestWebSocket.request

    static let cases: [Case] = [
        Case(testDescription: "right", request: Self.valid("GET /mqtt HTTP/1.1", [:]), status: 101),
        Case(testDescription: "with a query", request: Self.valid("GET /mqtt?a=/b HTTP/1.1", [:]), status: 101),
        Case(testDescription: "a whole URI", request: Self.valid("GET http://h:80/mqtt?x HTTP/1.1", [:]), status: 101),
        Case(
            testDescription: "names and tokens in any case, lists",
            request: "GET /mqtt HTTP/1.1\r\nhost: h\r\nUPGRADE: h2c, WebSocket\r\nconnection: keep-alive,  upgrade \r\n"
                + "sec-websocket-version:13\r\nsec-websocket-key: \(TestWebSocket.key)\r\n"
                + "Sec-WebSocket-Protocol: chat\r\nSec-WebSocket-Protocol: mqttv3.1, mqtt\r\n\r\n",
            status: 101
        ),
        Case(
            testDescription: "another path that is configured",
            request: Self.valid("GET /ws HTTP/1.1", [:]),
            status: 101,
            path: "/ws"
        ),
        Case(testDescription: "the root", request: Self.valid("GET / HTTP/1.1", [:]), status: 101),
        Case(testDescription: "the root with a query", request: Self.valid("GET /?a=b HTTP/1.1", [:]), status: 101),
        Case(testDescription: "a URI without a path", request: Self.valid("GET ws://h HTTP/1.1", [:]), status: 101),
        Case(
            testDescription: "the root beside another path that is configured",
            request: Self.valid("GET / HTTP/1.1", [:]),
            status: 101,
            path: "/ws"
        ),
        Case(testDescription: "a slash more", request: Self.valid("GET /mqtt/ HTTP/1.1", [:]), status: 101),
        Case(
            testDescription: "a slash less than is configured",
            request: Self.valid("GET /ws HTTP/1.1", [:]),
            status: 101,
            path: "/ws/"
        ),
        Case(
            testDescription: "the usual path where another one is configured",
            request: Self.valid("GET /mqtt HTTP/1.1", [:]),
            status: 404,
            path: "/ws"
        ),
        Case(testDescription: "another path", request: Self.valid("GET /other HTTP/1.1", [:]), status: 404),
        Case(testDescription: "a longer path", request: Self.valid("GET /mqtt/a HTTP/1.1", [:]), status: 404),
        Case(testDescription: "no path", request: Self.valid("GET ?a HTTP/1.1", [:]), status: 400),
        Case(testDescription: "POST", request: Self.valid("POST /mqtt HTTP/1.1", [:]), status: 405),
        Case(testDescription: "HTTP/1.0", request: Self.valid("GET /mqtt HTTP/1.0", [:]), status: 101),
        Case(testDescription: "HTTP/0.9", request: "GET /mqtt\r\n\r\n", status: 400),
        Case(testDescription: "no upgrade", request: Self.valid("GET /mqtt HTTP/1.1", ["Upgrade": nil]), status: 426),
        Case(
            testDescription: "no upgrade of the connection",
            request: Self.valid("GET /mqtt HTTP/1.1", ["Connection": "keep-alive"]),
            status: 426
        ),
        Case(
            testDescription: "another version",
            request: Self.valid("GET /mqtt HTTP/1.1", ["Sec-WebSocket-Version": "8"]),
            status: 426
        ),
        Case(
            testDescription: "no key",
            request: Self.valid("GET /mqtt HTTP/1.1", ["Sec-WebSocket-Key": nil]),
            status: 400
        ),
        Case(
            testDescription: "a short key",
            request: Self.valid("GET /mqtt HTTP/1.1", ["Sec-WebSocket-Key": "c2hvcnQ="]),
            status: 400
        ),
        Case(
            testDescription: "two keys",
            request: Self.valid("GET /mqtt HTTP/1.1", ["sec-websocket-key": TestWebSocket.key]),
            status: 400
        ),
        Case(testDescription: "no host", request: Self.valid("GET /mqtt HTTP/1.1", ["Host": nil]), status: 400),
        Case(
            testDescription: "no subprotocol",
            request: Self.valid("GET /mqtt HTTP/1.1", ["Sec-WebSocket-Protocol": nil]),
            status: 400
        ),
        Case(
            testDescription: "another subprotocol",
            request: Self.valid("GET /mqtt HTTP/1.1", ["Sec-WebSocket-Protocol": "chat, mqtt5"]),
            status: 400
        ),
        Case(
            testDescription: "a body",
            request: Self.valid("GET /mqtt HTTP/1.1", ["Content-Length": "5"]),
            status: 400
        ),
        Case(
            testDescription: "a chunked body",
            request: Self.valid("GET /mqtt HTTP/1.1", ["Transfer-Encoding": "chunked"]),
            status: 400
        ),
        Case(
            testDescription: "an origin that is allowed",
            request: Self.valid("GET /mqtt HTTP/1.1", ["Origin": "https://a.example"]),
            status: 101,
            origins: .listed(["https://a.example"])
        ),
        Case(
            testDescription: "an origin that is not allowed",
            request: Self.valid("GET /mqtt HTTP/1.1", ["Origin": "https://b.example"]),
            status: 403,
            origins: .listed(["https://a.example"])
        ),
        Case(
            testDescription: "no browser where origins are allowed",
            request: Self.valid("GET /mqtt HTTP/1.1", [:]),
            status: 101,
            origins: .listed([])
        ),
        Case(testDescription: "a folded line", request: "GET /mqtt HTTP/1.1\r\nHost: h\r\n x\r\n\r\n", status: 400),
        Case(testDescription: "a space before a colon", request: "GET /mqtt HTTP/1.1\r\nHost : h\r\n\r\n", status: 400),
        Case(testDescription: "a line without a colon", request: "GET /mqtt HTTP/1.1\r\nHost\r\n\r\n", status: 400),
        Case(testDescription: "LF alone", request: "GET /mqtt HTTP/1.1\n", status: 400),
        Case(testDescription: "CR alone", request: "GET /mqtt HTTP/1.1\rX", status: 400),
        Case(testDescription: "MQTT", request: "\u{10}\u{0C}\u{0}\u{4}MQTT", status: 400),
        Case(testDescription: "TLS", request: "\u{16}\u{3}\u{1}", status: 400),
        Case(
            testDescription: "an empty line first",
            request: "\r\n" + Self.valid("GET /mqtt HTTP/1.1", [:]),
            status: 101
        ),
        Case(testDescription: "SSH, which waits for an answer", request: "SSH-2.0-x\r\n", status: 400),
        Case(testDescription: "mail, which waits for an answer", request: "EHLO h\r\n", status: 400),
        Case(testDescription: "a proxy's header alone", request: "PROXY UNKNOWN\r\n", status: 400),
        Case(
            testDescription: "endless",
            request: "GET /" + String(repeating: "a", count: WebSocketRequest.lengthMax),
            status: 431
        ),
        Case(
            testDescription: "the cookies of a large site",
            request: Self.valid("GET /mqtt HTTP/1.1", ["Cookie": String(repeating: "c=1; ", count: 6000)]),
            status: 101
        ),
        Case(
            testDescription: "the largest",
            request: Self.padded(to: WebSocketRequest.lengthMax),
            status: 101
        ),
        Case(
            testDescription: "one more than the largest",
            request: Self.padded(to: WebSocketRequest.lengthMax + 1),
            status: 431
        ),
    ]

    static func padded(to length: Int) -> String {
        let empty = Self.valid("GET /mqtt HTTP/1.1", ["X": ""])
        return Self.valid("GET /mqtt HTTP/1.1", ["X": String(repeating: "x", count: length - empty.utf8.count)])
    }

    @Test("a WebSocket upgrade request gets the expected HTTP status, however it is split into reads", arguments: cases)
    func decision(of example: Case) throws {
        let bytes = Array(example.request.utf8)
        for size in [bytes.count, bytes.count < 1000 ? 1 : 61] {
            let result = try Self.read(bytes, inPiecesOf: size, path: example.path, origins: example.origins)
            #expect(Self.status(result.decision) == example.status)
        }
    }

    @Test(
        "a WebSocket listener refuses another protocol with status 400 and a hint about that protocol",
        arguments: [
            ([0x16, 0x03, 0x01], "TLS"), ([0x10, 0x0C, 0x00, 0x04], "MQTT"), (Array("SSH-2.0-x\r\n".utf8), "SSH"),
            ([0x0D, 0x0A, 0x0D, 0x0A, 0x00, 0x0D, 0x0A, 0x51, 0x55, 0x49, 0x54, 0x0A], "--ws-proxy-protocol"),
            (Array("PROXY TCP4 10.0.0.1 10.0.0.2 1 2\r\nGET /mqtt HTTP/1.1\r\n\r\n".utf8), "--ws-proxy-protocol"),
        ] as [([UInt8], String)]
    )
    func foreign(bytes: [UInt8], text: String) throws {
        guard case .refuse(400, let reason)? = try Self.read(bytes).decision else {
            Issue.record("it was not refused")
            return
        }
        #expect(reason.contains(text))
    }

    /// Uses the example in RFC 6455, section 1.3.
    @Test("a WebSocket upgrade response has the accept key and the client's first supported subprotocol")
    func response() throws {
        #expect(WebSocketRequest.acceptKey(TestWebSocket.key) == "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=")
        let request = Self.valid("GET /mqtt HTTP/1.1", ["Sec-WebSocket-Protocol": "x, mqttv3.1, mqtt"])
        let rest = String(repeating: "rest", count: WebSocketRequest.lengthMax / 4)
        let result = try Self.read(Array((request + rest).utf8))
        guard case .accept(let response)? = result.decision else {
            Issue.record("the request was not accepted")
            return
        }
        #expect(result.rest == rest)
        #expect(
            response
                == "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
                + "Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\nSec-WebSocket-Protocol: mqttv3.1\r\n\r\n"
        )
    }

    @Test(
        "a corrupt WebSocket upgrade request is accepted, refused or left incomplete, without a crash",
        arguments: 1...100
    )
    func fuzz(seed: UInt64) throws {
        var generator = SplitMix64(seed: seed)
        let valid = Array(Self.valid("GET /mqtt HTTP/1.1", [:]).utf8)
        for _ in 0..<50 {
            var bytes = valid
            for _ in 0..<Int.random(in: 1...4, using: &generator) {
                let at = Int.random(in: 0..<bytes.count, using: &generator)
                switch Int.random(in: 0...2, using: &generator) {
                case 0: bytes[at] = .random(in: 0...255, using: &generator)
                case 1: bytes.remove(at: at)
                default: bytes.insert(bytes[Int.random(in: 0..<bytes.count, using: &generator)], at: at)
                }
            }
            let status = Self.status(try Self.read(bytes).decision)
            #expect([0, 101, 400, 404, 405, 426].contains(status))
        }
    }
}
