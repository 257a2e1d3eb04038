import Protocol

extension Connection {
    /// Refuses a connecting client, or disconnects a connected client. DISCONNECT carries 0x87 (Not authorized), or
    /// 0x89 (Server busy) if the client should retry.
    func revoke(_ revocation: Revocation) {
        guard self.core.phase == .connected else {
            return self.refuse(revocation.reason, "client refused: \(revocation.explanation)", revocation.level)
        }
        self.endForAccess(revocation.reason == .serverBusy ? .serverBusy : .notAuthorized, revocation.explanation)
    }
}

extension MessageView {
    /// Whether this is a command for mosquitto's dynamic security plugin, which may contain passwords.
    var isDynamicSecurityCommand: Bool {
        self.topic.first == UInt8(ascii: "$") && self.topic.elementsEqual("$CONTROL/dynamic-security/v1".utf8)
    }
}
