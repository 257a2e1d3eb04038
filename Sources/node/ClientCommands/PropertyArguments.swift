import ArgumentParser
import Protocol
import Support

/// The properties that `-D` sets: a packet, a property and its value, as in `-D publish content-type json`. A user property has a
/// name and a value.
struct PropertyArguments: Equatable {
    var connect = Properties()
    var publish = Properties()
    var will = Properties()

    var isEmpty: Bool { self.connect.isEmpty && self.publish.isEmpty && self.will.isEmpty }

    /// - Parameter words: the values of all `-D` options, in order.
    /// - Throws: an error that names what is wrong.
    init(_ words: [String]) throws {
        var rest = words[...]
        while let packet = rest.popFirst() {
            guard let name = rest.popFirst(), let value = rest.popFirst() else {
                throw ValidationError(
                    "-D requires a packet type, a property and a value, such as -D publish content-type json"
                )
            }
            switch packet.lowercased() {
            case "connect": try Self.set(name, value, &rest, in: &self.connect, Self.ofConnect, packet)
            case "publish": try Self.set(name, value, &rest, in: &self.publish, Self.ofMessage, packet)
            case "will":
                try Self.set(name, value, &rest, in: &self.will, Self.ofMessage + ["will-delay-interval"], packet)
            default:
                throw ValidationError("-D supports connect, publish and will properties, not \(packet.escaped)")
            }
        }
    }

    private static let ofConnect = [
        "authentication-data", "authentication-method", "maximum-packet-size", "receive-maximum",
        "request-problem-information", "request-response-information", "session-expiry-interval", "topic-alias-maximum",
        "user-property",
    ]
    private static let ofMessage = [
        "content-type", "correlation-data", "message-expiry-interval", "payload-format-indicator", "response-topic",
        "user-property",
    ]

    private static func set(
        _ name: String,
        _ value: String,
        _ rest: inout ArraySlice<String>,
        in properties: inout Properties,
        _ names: [String],
        _ packet: String
    ) throws {
        func number<Value: FixedWidthInteger>(_ type: Value.Type) throws -> Value {
            if let number = Value(value) { return number }
            throw ValidationError("-D \(packet) \(name) must be a number from 0 to \(Value.max)")
        }
        guard names.contains(name) else {
            throw ValidationError(
                """
                unknown property \(name.escaped) for -D \(packet); valid properties are \
                \(names.joined(separator: ", "))
                """
            )
        }
        switch name {
        case "authentication-data": properties.authenticationData = ArgumentBytes.decode(value)
        case "authentication-method": properties.authenticationMethod = value
        case "content-type": properties.contentType = value
        case "correlation-data": properties.correlationData = ArgumentBytes.decode(value)
        case "maximum-packet-size": properties.maximumPacketSize = try number(UInt32.self)
        case "message-expiry-interval": properties.messageExpiryInterval = try number(UInt32.self)
        case "payload-format-indicator": properties.payloadFormatIndicator = try number(UInt8.self)
        case "receive-maximum": properties.receiveMaximum = try number(UInt16.self)
        case "request-problem-information": properties.requestProblemInformation = try number(UInt8.self) != 0
        case "request-response-information": properties.requestResponseInformation = try number(UInt8.self) != 0
        case "response-topic": properties.responseTopic = value
        case "session-expiry-interval": properties.sessionExpiryInterval = try number(UInt32.self)
        case "topic-alias-maximum": properties.topicAliasMaximum = try number(UInt16.self)
        case "will-delay-interval": properties.willDelayInterval = try number(UInt32.self)
        default:
            guard let text = rest.popFirst() else {
                throw ValidationError("-D \(packet) user-property requires a name and a value")
            }
            properties.userProperties.append(UserProperty(value, text))
        }
    }
}
