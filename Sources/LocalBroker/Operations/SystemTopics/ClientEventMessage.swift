import Protocol
import Support

/// The topic and JSON payload of one event under `$SYS/clients`.
struct ClientEventMessage {
    /// The length in bytes from which a client identifier is truncated in the topic.
    static let levelBytesMax: Int = 256

    let topic: String
    private var fields: String = ""

    var payload: String { "{\(self.fields)}" }

    /// - Parameter clientID: nil for an event that concerns no single client.
    init(_ event: String, clientID: String?, node: String, milliseconds: UInt64) {
        self.topic = "$SYS/clients/" + (clientID.map { Self.level(for: $0) + "/" } ?? "") + event
        self.add("event", text: event)
        if let clientID { self.add("client_id", text: clientID) }
        self.add("node", text: node)
        self.add("timestamp", json: "\(milliseconds)")
    }

    mutating func add(_ name: String, json: String) {
        if !self.fields.isEmpty { self.fields += "," }
        self.fields += "\"\(name)\":\(json)"
    }

    mutating func add(_ name: String, text: String?) {
        self.add(name, json: text?.quotedJSON ?? "null")
    }

    mutating func add(_ ending: ConnectionEnding) {
        let (reason, code): (String, ReasonCode?) =
            switch ending {
            case .lost: ("connection-lost", nil)
            case .broken: ("transport-error", nil)
            case .goodbye(let code): ("client", code)
            case .ended(.sessionTakenOver): ("taken-over", .sessionTakenOver)
            case .ended(.keepAliveTimeout): ("keep-alive-timeout", .keepAliveTimeout)
            case .ended(let code): ("server", code)
            }
        self.add("reason", text: reason)
        self.add("reason_code", json: code.map { "\($0.rawValue)" } ?? "null")
    }

    /// Percent-encodes a client identifier as one topic level. A truncated level ends in `%~`, which no complete level
    /// contains.
    static func level(for clientID: String) -> String {
        var level: String = ""
        for scalar in clientID.unicodeScalars {
            guard level.utf8.count < Self.levelBytesMax else { return level + "%~" }
            guard Self.needsEncoding(scalar) else {
                level.unicodeScalars.append(scalar)
                continue
            }
            for byte in scalar.utf8 { level += "%" + byte.paddedHex(uppercase: true) }
        }
        return level
    }

    /// Subscribers may disconnect if a topic contains control characters or noncharacters. (MQTT 5, section 1.5.4)
    private static func needsEncoding(_ scalar: Unicode.Scalar) -> Bool {
        switch scalar {
        case "/", "+", "#", "%", "\u{0}"..."\u{1F}", "\u{7F}"..."\u{9F}": true
        default: (0xFDD0...0xFDEF).contains(scalar.value) || scalar.value & 0xFFFE == 0xFFFE
        }
    }
}
