import NIOCore
import Protocol

/// What a listener serves of MQTT, and how it changes the names and topics of its clients.
extension Connection {
    /// Why a correct CONNECT is not served, with the words for the log; nil if it is.
    func refusal(of connect: Connect) -> (reason: ReasonCode, text: String)? {
        if !self.listener.configuration.protocolVersions.contains(connect.version) {
            return (.unsupportedProtocolVersion, "its MQTT version is not allowed (setting: --protocol-version)")
        }
        if connect.clientIdentifier.isEmpty, !self.listener.configuration.allowsEmptyClientID {
            return (.clientIdentifierNotValid, "empty client IDs are not allowed (setting: --empty-client-id)")
        }
        if connect.version != .v5, self.shard.configuration.limitsMQTT3KeepAlive,
            let most = self.shard.configuration.maximumKeepAlive,
            connect.keepAlive == 0 || connect.keepAlive > most
        {
            // MQTT 3 has no code for that. mosquitto answers with this one.
            return (.clientIdentifierNotValid, "its keep alive is too long (setting: --max-keep-alive-mqtt3)")
        }
        guard self.checksMessages, let will = connect.will else { return nil }
        // [MQTT-3.2.2-12], [MQTT-3.2.2-13]
        return self.refusal(qos: will.qos, retain: will.retain).map { ($0.reason, "invalid will: \($0.text)") }
    }

    private func refusal(qos: QoS, retain: Bool) -> (reason: ReasonCode, text: String)? {
        if qos > self.listener.configuration.maximumQoS {
            return (.qosNotSupported, "QoS \(qos.rawValue) is not allowed (setting: --max-qos)")
        }
        guard retain, !self.shard.shared.configuration.allowsRetained else { return nil }
        return (.retainNotSupported, "retained messages are disabled (setting: --retain)")
    }

    /// Checks that a message is of a kind that is served, and puts the mount point in front of its topic.
    func applyListenerPolicy(to message: inout MessageView) throws(ProtocolError) {
        if let (reason, text) = self.refusal(qos: message.qos, retain: message.retain) {
            let requirement = reason == .qosNotSupported ? "MQTT-3.2.2-11" : "MQTT-3.2.2-14"
            throw ProtocolError(reason: reason, requirement: requirement, offset: 0, message: text)
        }
        guard let mountPoint = self.listener.mountPoint else { return }
        message.topic = self.shard.buffers.topic(message.topic, below: mountPoint)
    }

    /// A filter of the client as the broker has it.
    @inline(__always)
    func mounted(_ filter: [UInt8]) -> [UInt8] {
        guard self.checksMessages, let mountPoint = self.listener.mountPoint else { return filter }
        return mountPoint.mounted(filter)
    }
}
