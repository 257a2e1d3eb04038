package import DunlinClient
package import Protocol

/// The parameters of one attempt to connect to the remote broker.
package struct RemoteAttempt: Equatable, Sendable {
    /// A protocol version, with or without MQTT 3's bridge bit or the offer of compression.
    package struct Dialect: Equatable, Sendable {
        package var version: ProtocolVersion
        package var isBridge: Bool = false
        package var offersCompression: Bool = false

        /// The dialects in the order in which they are tried. Never empty.
        static func all(for configuration: BridgeConfiguration) -> [Dialect] {
            let old: ProtocolVersion = configuration.version == .v31 ? .v31 : .v311
            var fallbacks: [Dialect] = [Dialect(version: old)]
            if configuration.triesBridgeProtocol { fallbacks.insert(Dialect(version: old, isBridge: true), at: 0) }
            // MQTT 3 cannot send a password without a user name.
            let hasPassword: Bool = configuration.password != nil || configuration.passwordFile != nil
            var current: [Dialect] = [Dialect(version: .v5)]
            if configuration.usesCompression { current.insert(Dialect(version: .v5, offersCompression: true), at: 0) }
            switch configuration.version {
            case .v311, .v31: return fallbacks
            case .automatic where configuration.userName != nil || !hasPassword:
                return current + fallbacks
            case .automatic, .v5: return current
            }
        }
    }

    /// The user property with which CONNECT offers compression, and with which a Dunlin node's CONNACK accepts it.
    package static let compression: UserProperty = UserProperty("dunlin-compression", "zstd")

    package var server: ServerAddress
    package var dialect: Dialect
    /// The retain flag and QoS of the will and of the other messages on the state topic.
    package var retainsState: Bool
    package var stateQoS: QoS = .atLeastOnce
    /// The will goes to the health topic.
    package var hasHealthWill: Bool = false

    /// An attempt that only tests the credentials.
    package static func login(at server: ServerAddress) -> RemoteAttempt {
        RemoteAttempt(server: server, dialect: Dialect(version: .v5), retainsState: false)
    }

    /// The address without the query of a WebSocket URL, which may contain a token.
    package var displayAddress: String { String(self.server.description.prefix { $0 != "?" }) }

    /// Whether the remote sends the bridge's own messages back to it.
    package var echoes: Bool { self.dialect.version != .v5 && !self.dialect.isBridge }

    package func isCompressed(after connAck: ConnAck) -> Bool {
        self.dialect.offersCompression && connAck.properties.userProperties.contains(Self.compression)
    }

    /// The CONNECT packet, without the password, which may have to be read from a file.
    ///
    /// - Parameter time: the system time in ISO 8601, for a will on the health topic.
    package func connect(_ configuration: BridgeConfiguration, forcesCleanStart: Bool, time: String = "") -> Connect {
        var connect: Connect = Connect(
            version: self.dialect.version,
            cleanStart: forcesCleanStart || configuration.sessionExpiry == .zero,
            keepAlive: UInt16(intervalOf: configuration.keepAlive),
            clientIdentifier: configuration.clientID,
            userName: configuration.userName
        )
        connect.isBridge = self.dialect.isBridge
        if self.dialect.offersCompression { connect.properties.userProperties = [Self.compression] }
        if let topic: String = configuration.stateTopic {
            connect.will = Will(topic: topic, payload: Array("0".utf8), qos: self.stateQoS, retain: self.retainsState)
        } else if self.hasHealthWill, let topic = configuration.healthTopic {
            let payload = OfflineHealth.will(time: time)
            connect.will = Will(topic: topic, payload: payload, qos: self.stateQoS, retain: self.retainsState)
        }
        if connect.version == .v5, configuration.sessionExpiry > .zero {
            connect.properties.sessionExpiryInterval = UInt32(intervalOf: configuration.sessionExpiry)
        }
        return connect
    }
}
