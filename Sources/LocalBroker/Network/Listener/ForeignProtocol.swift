import NIOCore
import Support

/// A protocol that the listener does not expect, as recognised from a connection's first bytes.
enum ForeignProtocol: Equatable {
    case tls
    case http
    case ssh
    /// The header of a proxy, although none is expected.
    case proxyHeader
    /// Something other than TLS, on a listener with TLS.
    case plain
    /// The first word of another text protocol: AMQP, SMTP, Redis, … What follows it may be a secret, and is not kept.
    case text(String)
    /// An MQTT packet other than CONNECT, or unknown data, with its first byte.
    case other(UInt8)

    private static let httpMethods = [
        "GET ", "HEAD ", "POST ", "PUT ", "DELETE ", "OPTIONS ", "PATCH ", "TRACE ", "CONNECT ", "PRI * ",
    ]

    /// Identifies the protocol from a connection's first bytes; nil if they may be a CONNECT packet. [MQTT-3.1.0-1]
    ///
    /// Normally this costs one look at the first byte. Its low bits are not checked, as MQTT 3.1 may use them.
    init?(beginning buffer: ByteBuffer) {
        guard let first = buffer.getInteger(at: buffer.readerIndex, as: UInt8.self) else { return nil }
        if first >> 4 == 1 {
            // A TLS handshake begins with 0x16 0x03. As MQTT, that would be a CONNECT with a remaining length of 3,
            // which is too short to be valid.
            guard first == 0x16, buffer.getInteger(at: buffer.readerIndex + 1, as: UInt8.self) == 3 else { return nil }
            self = .tls
            return
        }
        let beginning = buffer.readableBytesView.prefix(16)
        if ProxyHeader.isBegun(by: buffer.readableBytesSpan) {
            self = .proxyHeader
        } else if beginning.starts(with: "SSH-".utf8) {
            self = .ssh
        } else if Self.httpMethods.contains(where: { beginning.starts(with: $0.utf8) }) {
            self = .http
        } else {
            let text = beginning.prefix { 0x21..<0x7F ~= $0 }
            // An MQTT packet starts with at most two printable bytes before a zero byte.
            self = text.count > 3 ? .text(String(decoding: text, as: UTF8.self)) : .other(first)
        }
    }

    /// Finds out from BoringSSL's text why a handshake failed; nil if the client did speak TLS.
    init?(handshakeFailure reason: String) {
        if reason.hasSuffix(": http request") || reason.hasSuffix(": https proxy request") {
            self = .http
        } else if reason.hasSuffix(": wrong version number") {
            self = .plain
        } else {
            return nil
        }
    }

    /// A log message that names the protocol and the remedy.
    func advice(for listener: BrokerConfiguration.Listener) -> String {
        let isSecure = listener.tls != nil
        let isWeb = listener.webSocket != nil
        switch self {
        case .tls where isSecure:
            return "received TLS inside TLS; check whether a proxy encrypts the connection a second time"
        case .tls:
            return """
                received TLS on the plaintext listener \(listener.name); connect to the TLS port (setting: \
                --mqtts-port)
                """
        case .http where isWeb:
            return "received plain HTTP on the TLS listener \(listener.name); connect with wss://"
        case .http:
            return """
                received HTTP on the MQTT listener \(listener.name); connect to the WebSocket port (setting: \
                \(isSecure ? "--wss-port" : "--ws-port"))
                """
        case .ssh: return "received SSH on the MQTT listener \(listener.name)"
        case .proxyHeader:
            return """
                received an unexpected PROXY protocol header on listener \(listener.name) (setting: \
                --\(listener.name)-proxy-protocol)
                """
        case .plain:
            let (name, setting) = isWeb ? ("WebSocket", "--ws-port") : ("MQTT", "--mqtt-port")
            return """
                received non-TLS data on the TLS listener \(listener.name); connect to the plain \(name) port \
                (setting: \(setting)), or enable the PROXY protocol if a proxy sends its header (setting: \
                --\(listener.name)-proxy-protocol)
                """
        case .text(let text): return "expected an MQTT CONNECT packet but received the text '\(text)'"
        case .other(let byte): return "expected an MQTT CONNECT packet but received the byte 0x\(byte.paddedHex())"
        }
    }
}
