package import NIOCore
package import Protocol

/// The results of the two handshakes that precede a splice.
package struct SpliceSetup: Sendable {
    /// The remote connection's version. The local connection always uses MQTT 5.
    package var version: ProtocolVersion
    package var remote: ConnAck
    package var local: ConnAck
    /// Whether to subscribe even if the remote broker has kept the session.
    package var subscribes: Bool = true
    /// Remote subscriptions whose rules no longer exist.
    package var removedFilters: [String] = []
    /// The highest QoS for the state topic.
    package var stateQoS: QoS = .atLeastOnce
    package var retainsState: Bool = true
    package var hasHealthWill: Bool = false
    package var isCompressed: Bool = false
    /// The shortest round trip of the remote connection's TCP socket. If it is unknown, no message waits for it.
    package var roundTrip: TimeAmount?
    /// Identifiers to release before any message is sent.
    package var sweep: ReleaseSweep?
    package var fallback: QoSFallback = QoSFallback()

    package init(version: ProtocolVersion, remote: ConnAck, local: ConnAck) {
        self.version = version
        self.remote = remote
        self.local = local
    }
}
