import NIOCore
import Protocol

/// Applies a listener's restrictions on MQTT features, and its mount point.
extension Connection {
    /// Why a well-formed CONNECT is refused, with the text for the log; nil if it is allowed.
    func refusal(of connect: Connect) -> (reason: ReasonCode, text: String)? {
        if !self.listener.configuration.protocolVersions.contains(connect.version) {
            return (.unsupportedProtocolVersion, "its MQTT version is not allowed (setting: --protocol-version)")
        }
        if connect.clientIdentifier.isEmpty, !self.listener.configuration.allowsEmptyClientID {
            return (.clientIdentifierNotValid, "empty client IDs are not allowed (setting: --empty-client-id)")
        }
        if connect.version != .v5, self.shard.configuration.limitsMQTT3KeepAlive,
            let most = self.shard.configuration.keepAliveLimit,
            connect.keepAlive == 0 || connect.keepAlive > most
        {
            // MQTT 3 has no return code for this case, so use "identifier rejected", as mosquitto does.
            return (.clientIdentifierNotValid, "its keep alive is too long (setting: --max-keep-alive-mqtt3)")
        }
        guard self.checksMessages, let will = connect.will else { return nil }
        // Refuse a will whose QoS or retain flag is not supported. [MQTT-3.2.2-12], [MQTT-3.2.2-13]
        return self.refusal(qos: will.qos, retain: will.retain).map { ($0.reason, "invalid will: \($0.text)") }
    }

    private func refusal(qos: QoS, retain: Bool) -> (reason: ReasonCode, text: String)? {
        if qos > self.listener.configuration.maximumQoS {
            return (.qosNotSupported, "QoS \(qos.rawValue) is not allowed (setting: --max-qos)")
        }
        guard retain, !self.shard.shared.configuration.allowsRetained else { return nil }
        return (.retainNotSupported, "retained messages are disabled (setting: --retain)")
    }

    /// Checks that the message's QoS and retain flag are allowed, and prefixes its topic with the mount point.
    func applyListenerPolicy(to message: inout MessageView) throws(ProtocolError) {
        if let (reason, text) = self.refusal(qos: message.qos, retain: message.retain) {
            let requirement = reason == .qosNotSupported ? "MQTT-3.2.2-11" : "MQTT-3.2.2-14"
            throw ProtocolError(reason: reason, requirement: requirement, offset: 0, message: text)
        }
        guard let mountPoint = self.listener.mountPoint else { return }
        message.topic = self.shard.buffers.topic(message.topic, below: mountPoint)
    }

    /// Prefixes a client's filter with the mount point, if there is one.
    @inline(__always)
    func mounted(_ filter: [UInt8]) -> [UInt8] {
        guard self.checksMessages, let mountPoint = self.listener.mountPoint else { return filter }
        return mountPoint.mounted(filter)
    }
}
