import Protocol

/// How one session gets its copy of a message, according to the subscription that matched.
struct SendOptions: Sendable {
    var qos: QoS
    var retain: Bool = false
    /// 0 for none.
    var subscriptionIdentifier: UInt32 = 0
    /// The number by which the session knows the shared subscription; 0 for an ordinary one.
    var share: UInt16 = 0
}
