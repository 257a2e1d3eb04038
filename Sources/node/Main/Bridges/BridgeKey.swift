import ArgumentParser
import Dunlin
import DunlinAdminCommands
import DunlinClientCommands
import Support

/// A key of a bridge in the settings file, with the conversions between its text and `BridgeConfiguration`.
///
/// Only the syntax is checked here. Ranges and conflicts are left to `BridgeConfiguration.validate()`.
struct BridgeKey: Sendable {
    typealias Path<Value> = any WritableKeyPath<BridgeConfiguration, Value> & Sendable

    /// A key with a single value.
    struct Scalar: Sendable {
        /// Describes valid values. The text follows "expected".
        let valid: String
        /// Returns false if the text is invalid.
        let set: @Sendable (inout BridgeConfiguration, String) -> Bool
        let get: @Sendable (BridgeConfiguration) -> String?
    }

    enum Kind: Sendable {
        case scalar(Scalar)
        case list(Path<[String]>)
        case rules(Path<[BridgeRule]>)
    }

    let name: String
    let kind: Kind

    /// All keys, in display order.
    static let all: [BridgeKey] = [
        BridgeKey(name: "to", kind: .list(\.addresses)),
        Self.scalar("client-id", \.clientID, valid: "a string", parse: { $0 }, format: { $0 }),
        BridgeKey(name: "out", kind: .rules(\.outgoing)),
        BridgeKey(name: "in", kind: .rules(\.incoming)),
        BridgeKey(name: "both", kind: .rules(\.both)),
        Self.toggle("upgrade-qos", \.upgradesQoS),
        Self.toggle("retain", \.forwardsRetain),
        Self.text("user", \.userName),
        Self.text("password", \.password),
        Self.text("password-file", \.passwordFile),
        Self.text("tls-ca", \.caFile),
        Self.text("tls-cert", \.certificateFile),
        Self.text("tls-key", \.privateKeyFile),
        Self.text("tls-name", \.serverName),
        BridgeKey(name: "alpn", kind: .list(\.applicationProtocols)),
        Self.text("proxy", \.proxy),
        Self.text("proxy-user", \.proxyUserName),
        Self.text("proxy-password", \.proxyPassword),
        Self.text("proxy-password-file", \.proxyPasswordFile),
        Self.keyword("version", \.version),
        Self.toggle("try-private", \.triesBridgeProtocol),
        Self.seconds("keep-alive", \.keepAlive),
        Self.seconds("session-expiry", \.sessionExpiry),
        Self.toggle("compression", \.usesCompression),
        Self.seconds("batch-time", \.batchTime),
        Self.size("queue-size", \.queueBytes),
        Self.keyword("queue-full", \.queueFull),
        Self.limit(
            "queue-age",
            \.queueAge,
            valid: "a number of seconds, or unlimited, such as 86400 or 7d",
            parse: { TimeValue.seconds($0).map { .seconds($0) } },
            number: { $0.settingSeconds }
        ),
        Self.optional("max-inflight", \.maximumInflight, valid: "a number, such as 100", parse: { Int($0) }),
        Self.size("max-packet-size", \.maximumPacketSize),
        Self.limit(
            "message-rate",
            \.messageRate,
            valid: "messages per second, or unlimited, such as 100",
            parse: { Int($0) },
            number: { $0 }
        ),
        Self.seconds("retry-max", \.maximumRetry),
        Self.seconds("ack-timeout", \.acknowledgementTimeout),
        Self.text("state-topic", \.stateTopic),
        Self.text("local-state-topic", \.localStateTopic),
        Self.text("health-topic", \.healthTopic),
        Self.optional(
            "service",
            \.service,
            valid: BridgeConfiguration.Service.valid,
            parse: { BridgeConfiguration.Service(argument: $0) },
            format: { $0.rawValue }
        ),
        Self.text("bind", \.bindAddress),
        BridgeKey(name: "nodes", kind: .list(\.nodes)),
    ]

    private static func scalar<Value: Sendable>(
        _ name: String,
        _ path: Path<Value>,
        valid: String,
        parse: @escaping @Sendable (String) -> Value?,
        format: @escaping @Sendable (Value) -> String?
    ) -> BridgeKey {
        let scalar: Scalar = Scalar(
            valid: valid,
            set: { (bridge: inout BridgeConfiguration, text: String) -> Bool in
                guard let value: Value = parse(text) else { return false }
                bridge[keyPath: path] = value
                return true
            },
            get: { (bridge: BridgeConfiguration) -> String? in format(bridge[keyPath: path]) }
        )
        return BridgeKey(name: name, kind: .scalar(scalar))
    }

    private static func optional<Value: Sendable>(
        _ name: String,
        _ path: Path<Value?>,
        valid: String,
        parse: @escaping @Sendable (String) -> Value?,
        format: @escaping @Sendable (Value) -> String = { "\($0)" }
    ) -> BridgeKey {
        Self.scalar(
            name,
            path,
            valid: valid,
            parse: { (text: String) -> Value?? in
                guard let value: Value = parse(text) else { return .none }
                return .some(value)
            },
            format: { (value: Value?) -> String? in value.map(format) }
        )
    }

    private static func text(_ name: String, _ path: Path<String?>) -> BridgeKey {
        Self.optional(name, path, valid: "a string", parse: { $0 })
    }

    private static func toggle(_ name: String, _ path: Path<Bool>) -> BridgeKey {
        Self.scalar(name, path, valid: "true or false", parse: SettingLayer.boolean, format: { "\($0)" })
    }

    private static func seconds(_ name: String, _ path: Path<Swift.Duration>) -> BridgeKey {
        Self.scalar(
            name,
            path,
            valid: "a whole number of seconds, such as 60",
            parse: { TimeValue.seconds($0).map { .seconds($0) } },
            format: { "\($0.settingSeconds)" }
        )
    }

    private static func size(_ name: String, _ path: Path<Int?>) -> BridgeKey {
        let valid: String = "a number of bytes with an optional K, M or G suffix, up to 1024G, such as 64M"
        return Self.optional(name, path, valid: valid, parse: Number.size)
    }

    private static func limit<Value: Sendable>(
        _ name: String,
        _ path: Path<Value?>,
        valid: String,
        parse: @escaping @Sendable (String) -> Value?,
        number: @escaping @Sendable (Value) -> Int
    ) -> BridgeKey {
        Self.scalar(
            name,
            path,
            valid: valid,
            parse: { (text: String) -> Value?? in
                if let value: Value = parse(text) { return .some(value) }
                guard text.lowercased() == "unlimited" else { return .none }
                return .some(nil)
            },
            format: { (value: Value?) -> String? in Maximum(value.map(number)).defaultValueDescription }
        )
    }

    private static func keyword<Value: SettingValue & RawRepresentable & Sendable>(
        _ name: String,
        _ path: Path<Value>
    ) -> BridgeKey where Value.RawValue == String {
        Self.scalar(
            name,
            path,
            valid: Value.valid,
            parse: { Value(rawValue: $0.lowercased()) },
            format: { $0.rawValue }
        )
    }
}

extension BridgeConfiguration.Version: SettingValue {}
extension BridgeConfiguration.QueueFull: SettingValue {}
extension BridgeConfiguration.Service: SettingValue {}
