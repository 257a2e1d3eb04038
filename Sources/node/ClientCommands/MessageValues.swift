import ArgumentParser
import DunlinClient
package import Protocol
import Support

/// A QoS level on the command line: 0, 1 or 2.
package enum MessageQoS: String, ExpressibleByArgument, CaseIterable, Sendable {
    case zero = "0"
    case one = "1"
    case two = "2"

    package var qos: QoS {
        switch self {
        case .zero: .atMostOnce
        case .one: .atLeastOnce
        case .two: .exactlyOnce
        }
    }
}

/// An MQTT version, as mosquitto's commands spell it.
enum MessageVersion: String, ExpressibleByArgument, CaseIterable {
    case v31 = "31"
    case v311 = "311"
    case v5 = "5"

    init?(argument: String) {
        self.init(rawValue: String(argument.hasPrefix("mqttv") ? argument.dropFirst(5) : argument[...]))
    }

    var version: MQTTClientConfiguration.Version {
        switch self {
        case .v31: .v31
        case .v311: .v311
        case .v5: .v5
        }
    }
}

enum MessageTLSVersion: String, ExpressibleByArgument, CaseIterable {
    case v12 = "tlsv1.2"
    case v13 = "tlsv1.3"
}

/// How long a session is kept.
struct SessionExpiry: ExpressibleByArgument {
    var seconds: UInt32

    init?(argument: String) {
        let number: UInt32? = TimeValue.seconds(argument).flatMap { UInt32(exactly: $0) }
        guard let seconds = argument == "-1" || argument == "∞" ? .max : number else { return nil }
        self.seconds = seconds
    }
}

/// The value of `--url`: a server, optional credentials and a topic.
struct MessageURL: ExpressibleByArgument, Equatable {
    var isSecure: Bool
    var isWebSocket: Bool
    var userName: String?
    var password: String?
    var host: String
    var port: Int?
    var topic: String

    init?(argument: String) {
        guard let end = argument.firstRange(of: "://") else { return nil }
        switch argument[..<end.lowerBound].lowercased() {
        case "mqtt": (self.isSecure, self.isWebSocket) = (false, false)
        case "mqtts": (self.isSecure, self.isWebSocket) = (true, false)
        case "ws": (self.isSecure, self.isWebSocket) = (false, true)
        case "wss": (self.isSecure, self.isWebSocket) = (true, true)
        default: return nil
        }
        let rest = argument[end.upperBound...]
        guard let slash = rest.firstIndex(of: "/") else { return nil }
        self.topic = String(rest[rest.index(after: slash)...])
        var place = rest[..<slash]
        if let at = place.lastIndex(of: "@") {
            let parts = place[..<at].split(separator: ":", maxSplits: 1, omittingEmptySubsequences: false)
            self.userName = String(parts[0])
            self.password = parts.count > 1 ? String(parts[1]) : nil
            place = place[place.index(after: at)...]
        }
        guard let address = HostPort(argument: String(place)) else { return nil }
        self.host = address.host
        self.port = address.port
    }
}
