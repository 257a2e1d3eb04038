import Crypto
import Support

/// The request that opens a WebSocket: one HTTP/1.1 GET, checked as a value.
///
/// NIO's HTTP server is not used, as it would put five handlers into the pipeline for a single request. All that is
/// needed here is a few header fields in bounded memory.
struct WebSocketRequest {
    /// What to answer.
    enum Verdict: Equatable {
        /// The request is incomplete.
        case incomplete
        /// The connection is a WebSocket. Its frames begin after the first `length` bytes.
        case accept(response: String, length: Int)
        case refuse(status: Int, reason: String)
    }

    /// The most bytes of the request line and header fields together. Browsers also send the host's cookies, whatever
    /// these are for.
    static let lengthMax = 32 * 1024
    /// The names of MQTT over WebSocket, in any case. The first is the standard's. [MQTT-6.0.0-3]
    static let subprotocols = ["mqtt", "mqttv3.1", "mqttv3.1.1", "mqttv5", "mqttv5.0"]

    private var method = Substring()
    private var target = Substring()
    private var version = Substring()
    /// Values by lower-case name. Repeated fields are joined with a comma. [RFC 9110, 5.3]
    private var fields: [String: String] = [:]

    /// Checks what a client has sent so far.
    ///
    /// - Parameters:
    ///   - from: how many of the bytes were checked before and found incomplete.
    ///   - path: the path that the request must ask for, unless that is `/`.
    static func judge(
        _ bytes: UnsafeRawBufferPointer,
        from: Int,
        path: String,
        origins: WebSocketOrigins
    ) -> Verdict {
        switch Self.headLength(bytes, from: from) {
        case .incomplete: return .incomplete
        case .wrong(let reason): return .refuse(status: 400, reason: reason)
        case .tooLong: return .refuse(status: 431, reason: "the request's header is too large")
        case .length(let length):
            let text = String(decoding: UnsafeRawBufferPointer(rebasing: bytes[..<(length - 4)]), as: UTF8.self)
            guard let request = WebSocketRequest(text) else {
                return .refuse(status: 400, reason: "the request is malformed")
            }
            return request.verdict(path: path, origins: origins, length: length)
        }
    }

    // MARK: Reading

    private enum Head {
        case incomplete
        case wrong(String)
        case tooLong
        /// The length, including the empty line at the end.
        case length(Int)
    }

    /// Finds the empty line at the end of the request. Recognises other protocols as early as possible: a client that
    /// speaks TLS, MQTT or SSH should not have to wait for the timeout.
    private static func headLength(_ bytes: UnsafeRawBufferPointer, from: Int) -> Head {
        for index in min(from, Self.lengthMax)..<min(bytes.count, Self.lengthMax) {
            switch bytes[index] {
            case 0x0A:
                guard index > 0, bytes[index - 1] == 0x0D else { return .wrong("a line does not end with CR LF") }
                if let reason = Self.foreign(line: bytes, end: index - 1) { return .wrong(reason) }
                if index > 2, bytes[index - 2] == 0x0A { return .length(index + 1) }
            case 0x0D, 0x09: break
            case 0..<0x20, 0x7F: return .wrong(Self.foreign(first: bytes[0]))
            default:
                guard index == 0 || bytes[index - 1] != 0x0D else { return .wrong("a line does not end with CR LF") }
            }
        }
        return bytes.count < Self.lengthMax ? .incomplete : .tooLong
    }

    /// The first lines of other protocols are shorter than this, in bytes.
    private static let greetingLengthMax = 256

    /// Which other protocol the first line belongs to; nil if it may be HTTP, or is not the first line.
    private static func foreign(line bytes: UnsafeRawBufferPointer, end: Int) -> String? {
        guard end < Self.greetingLengthMax, !bytes[..<end].contains(0x0A) else { return nil }
        let line = String(decoding: bytes[..<end], as: UTF8.self)
        // The binary header of a proxy begins with two line ends.
        if line.isEmpty || line.hasPrefix("PROXY ") {
            return "received an unexpected PROXY protocol header (setting: --ws-proxy-protocol)"
        }
        if line.hasPrefix("SSH-") { return "received SSH, but this port accepts only MQTT over WebSocket" }
        return line.contains(" HTTP/") ? nil : "this port accepts only MQTT over WebSocket"
    }

    /// Which other protocol begins with this byte.
    private static func foreign(first: UInt8) -> String {
        switch first {
        case 0x16: "received TLS on a plaintext WebSocket port; connect with ws://"
        case 0x10: "received plain MQTT, but this port accepts only MQTT over WebSocket"
        default: "this port accepts only MQTT over WebSocket"
        }
    }

    private init?(_ head: String) {
        // Swift takes CR LF for one character.
        var lines = head.split(separator: "\r\n", omittingEmptySubsequences: false)[...]
        guard let first = lines.popFirst() else { return nil }
        let words = first.split(separator: " ", omittingEmptySubsequences: false)
        guard words.count == 3, !words[1].isEmpty else { return nil }
        (self.method, self.target, self.version) = (words[0], words[1], words[2])
        for line in lines {
            guard let colon = line.firstIndex(of: ":") else { return nil }
            let name = line[..<colon].lowercased()
            // Folded lines, and spaces around a name, are not allowed. [RFC 9112, 5.1, 5.2]
            guard !name.isEmpty, !name.contains(where: { $0 == " " || $0 == "\t" }) else { return nil }
            let value = Self.trim(line[line.index(after: colon)...])
            if self.fields[name] == nil {
                self.fields[name] = String(value)
            } else {
                guard name != "host", name != "sec-websocket-key" else { return nil }
                // Append in place, as a field may come thousands of times.
                self.fields[name]?.append(",\(value)")
            }
        }
    }

    private static func trim(_ text: Substring) -> Substring {
        let isSpace: (Character) -> Bool = { $0 == " " || $0 == "\t" }
        guard let last = text.lastIndex(where: { !isSpace($0) }) else { return "" }
        return text[...last].drop(while: isSpace)
    }

    /// The elements of a field that is a list.
    private func list(_ name: String) -> [Substring] {
        (self.fields[name] ?? "").split(separator: ",").map(Self.trim).filter { !$0.isEmpty }
    }

    /// The target's path without its query. The target may be a complete URI. [RFC 9112, 3.2.2]
    private var path: Substring {
        var rest = self.target
        for scheme in ["http://", "https://", "ws://", "wss://"] where rest.lowercased().hasPrefix(scheme) {
            let authority = rest.dropFirst(scheme.count)
            rest = authority.firstIndex(of: "/").map { authority[$0...] } ?? "/"
            break
        }
        return rest.prefix { $0 != "?" }
    }

    // MARK: Judging

    /// Whether the request asks for the configured path or for the root, where some libraries look by default. A slash
    /// at the end does not matter.
    private func isServed(_ path: String) -> Bool {
        guard self.path.first == "/" else { return false }
        let asked = self.path.last == "/" ? self.path.dropLast() : self.path
        return asked.isEmpty || asked == (path.last == "/" ? path.dropLast() : path[...])
    }

    /// [RFC 6455, 4.2.1, 4.2.2]
    private func verdict(path: String, origins: WebSocketOrigins, length: Int) -> Verdict {
        guard self.version == "HTTP/1.1" else { return .refuse(status: 400, reason: "HTTP/1.1 is required") }
        guard self.fields["host"] != nil else { return .refuse(status: 400, reason: "the Host header is missing") }
        guard self.fields["transfer-encoding"] == nil, self.fields["content-length"] ?? "0" == "0" else {
            return .refuse(status: 400, reason: "a WebSocket request must not have a body")
        }
        guard self.isServed(path) else {
            return .refuse(status: 404, reason: "unknown path; MQTT is served at \(path) (setting: --ws-path)")
        }
        guard self.method == "GET" else { return .refuse(status: 405, reason: "a WebSocket request must use GET") }
        guard self.list("upgrade").contains(where: { $0.lowercased() == "websocket" }),
            self.list("connection").contains(where: { $0.lowercased() == "upgrade" })
        else {
            return .refuse(status: 426, reason: "this port serves MQTT over WebSocket; a WebSocket upgrade is required")
        }
        guard self.fields["sec-websocket-version"] == "13" else {
            return .refuse(status: 426, reason: "only WebSocket version 13 is supported")
        }
        guard let key = self.fields["sec-websocket-key"], Self.isKey(key) else {
            return .refuse(status: 400, reason: "Sec-WebSocket-Key is not 16 bytes in base64")
        }
        let offered = self.list("sec-websocket-protocol")
        guard let subprotocol = offered.first(where: { Self.subprotocols.contains($0.lowercased()) }) else {
            return .refuse(status: 400, reason: "the request must offer the mqtt subprotocol")
        }
        if let origin = self.fields["origin"], !origins.allow(origin) {
            let shown = origin.prefix { $0.isASCII }.prefix(100)
            return .refuse(status: 403, reason: "origin \(shown) is not allowed (setting: --ws-origin)")
        }
        return .accept(response: Self.acceptance(key: key, subprotocol: subprotocol), length: length)
    }

    /// Whether it is 16 bytes in base64: 22 digits and two padding characters.
    private static func isKey(_ key: String) -> Bool {
        let bytes = Array(key.utf8)
        guard bytes.count == 24, bytes[22] == 0x3D, bytes[23] == 0x3D else { return false }
        return bytes[..<22].allSatisfy(Self.base64Digits.contains)
    }

    // MARK: Answering

    /// [MQTT-6.0.0-4]
    private static func acceptance(key: String, subprotocol: Substring) -> String {
        """
        HTTP/1.1 101 Switching Protocols\r
        Upgrade: websocket\r
        Connection: Upgrade\r
        Sec-WebSocket-Accept: \(Self.acceptKey(key))\r
        Sec-WebSocket-Protocol: \(subprotocol)\r
        \r\n
        """
    }

    /// Proves to the client that its request was read. [RFC 6455, 4.2.2]
    static func acceptKey(_ key: String) -> String {
        let digest = Insecure.SHA1.hash(data: Array((key + "258EAFA5-E914-47DA-95CA-C5AB0DC85B11").utf8))
        return Base64.encode(Array(digest))
    }

    /// The answer to a refused request. After it the connection is closed.
    static func refusal(status: Int, reason: String) -> String {
        let (name, field) =
            switch status {
            case 403: ("Forbidden", "")
            case 404: ("Not Found", "")
            case 405: ("Method Not Allowed", "Allow: GET\r\n")
            case 426: ("Upgrade Required", "Upgrade: websocket\r\nSec-WebSocket-Version: 13\r\n")
            case 431: ("Request Header Fields Too Large", "")
            case 503: ("Service Unavailable", "")
            default: ("Bad Request", "")
            }
        let body = reason + "\n"
        return """
            HTTP/1.1 \(status) \(name)\r
            \(field)Connection: \(status == 426 ? "Upgrade, close" : "close")\r
            Content-Type: text/plain; charset=utf-8\r
            Content-Length: \(body.utf8.count)\r
            \r
            \(body)
            """
    }

    private static let base64Digits = Array("ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/".utf8)
}
