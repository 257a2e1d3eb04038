import Protocol

/// The contents of the DISCONNECT with which the broker closes a connection. MQTT 3 clients are sent none.
struct DisconnectNotice: Sendable {
    let reason: ReasonCode
    /// The Reason String.
    let text: String?
    /// The Server Reference: another server that the client may connect to.
    let server: String?

    init(_ reason: ReasonCode, _ text: String? = nil, server: String? = nil) {
        self.reason = reason
        self.text = text
        self.server = server
    }

    /// The possible packets, most complete first, because a client's Maximum Packet Size may rule out the larger ones.
    /// The Reason String is omitted before the Server Reference, which is more useful. [MQTT-3.14.2-3]
    var forms: [Disconnect] {
        var full = Disconnect(reason: self.reason)
        full.properties.serverReference = self.server
        var forms = [Disconnect(reason: self.reason)]
        if self.server != nil { forms.insert(full, at: 0) }
        full.properties.reasonString = self.text
        if self.text != nil { forms.insert(full, at: 0) }
        return forms
    }
}

extension DisconnectNotice {
    /// Validates values from the application. Strings that a DISCONNECT cannot carry are omitted, and a reason code
    /// that is not allowed in DISCONNECT becomes 0x98.
    init(checking reason: ReasonCode, text: String?, server: String?) {
        self.init(
            reason.isAllowed(in: .disconnect, from: .server) ? reason : .administrativeAction,
            text.flatMap { $0.isMQTTString ? $0 : nil },
            server: server.flatMap { $0.isMQTTString ? $0 : nil }
        )
    }
}

extension String {
    /// Whether the string is valid in an MQTT packet. [MQTT-1.5.4-2]
    fileprivate var isMQTTString: Bool { self.utf8.count <= UInt16.max && !self.utf8.contains(0) }
}
