import NIOCore
import Protocol

/// The order of packets that MQTT prescribes, and the keep-alive.
///
/// The type does no I/O and reads no clock. The connection consults it before handling each packet.
struct ConnectionCore {
    enum Phase {
        /// The first packet must be CONNECT. [MQTT-3.1.0-1]
        case awaitingConnect
        /// CONNECT was accepted, and the session is being found. Later packets wait.
        case connecting
        /// The server has sent AUTH and waits for the client's. [MQTT-4.12.0-3]
        case authenticating
        case connected
        case closed
    }

    enum PacketDecision: Equatable {
        case handle
        /// Keep the packet until the client has its session.
        case hold
        case refuse(ReasonCode, requirement: String)
    }

    enum IdleDecision {
        case isAllowed
        /// The idle limit has passed, but packets may be unread. Check again after the sockets have been read.
        case isDoubtful
        case isTooLong
    }

    private(set) var phase = Phase.awaitingConnect
    /// The connection times out after this long without a packet; nil for never. [MQTT-3.1.2-22]
    private(set) var idleLimit: TimeAmount?
    /// The time of the client's last packet when a check last returned `isDoubtful`.
    private var doubtfulSince: NIODeadline?
    /// CONNECT had an Authentication Method, so the client may re-authenticate. [MQTT-4.12.1-1]
    private var mayReauthenticate = false
    /// The client has made a protocol error, so none of its further packets are handled.
    private var hasFailed: Bool = false
    /// The client has closed its side of the connection, so backpressure no longer applies.
    private(set) var isEnding: Bool = false
    /// The client has been told that it is connected.
    private(set) var isAnnounced: Bool = false
    /// The broker is about to disconnect the client, and leaves new QoS 1 and 2 messages unacknowledged.
    private(set) var isFinishing: Bool = false
    private var isMarkedForDisconnect: Bool = false

    var handlesPackets: Bool { self.phase != .closed && !self.hasFailed }

    /// Whether a packet of this type may be handled now.
    func onPacket(_ type: PacketType) -> PacketDecision {
        guard type.isAllowed(from: .client) else {
            return .refuse(.protocolError, requirement: "MQTT 2.1.2")
        }
        switch (self.phase, type) {
        case (.awaitingConnect, .connect): return .handle
        case (.awaitingConnect, _): return .refuse(.protocolError, requirement: "MQTT-3.1.0-1")
        case (.connecting, _), (.closed, _): return .hold
        // Nothing but AUTH and DISCONNECT before CONNACK. [MQTT-3.1.2-30]
        case (.authenticating, .auth), (.authenticating, .disconnect): return .handle
        case (.authenticating, _): return .refuse(.protocolError, requirement: "MQTT-3.1.2-30")
        case (.connected, .connect): return .refuse(.protocolError, requirement: "MQTT-3.1.0-2")
        // CONNECT had no Authentication Method, so re-authentication is not allowed.
        case (.connected, .auth) where !self.mayReauthenticate:
            return .refuse(.protocolError, requirement: "MQTT-4.12.0-7")
        case (.connected, _): return .handle
        }
    }

    mutating func onConnectAccepted() {
        precondition(self.phase == .awaitingConnect)
        self.phase = .connecting
    }

    /// The server sends AUTH.
    mutating func onChallenge() {
        precondition(self.phase == .connecting)
        self.phase = .authenticating
    }

    /// The client's AUTH is being checked. Later packets wait.
    mutating func onAuthResponse() {
        precondition(self.phase == .authenticating)
        self.phase = .connecting
    }

    /// The client has its session. It may be silent for one and a half times its keep alive, or forever if that is 0.
    mutating func onConnected(keepAliveSeconds seconds: UInt16, mayReauthenticate: Bool = false) {
        precondition(self.phase == .connecting)
        self.phase = .connected
        self.mayReauthenticate = mayReauthenticate
        self.idleLimit = seconds == 0 ? nil : .milliseconds(Int64(seconds) * 1500)
    }

    /// Checks how long the client has been silent.
    ///
    /// If this process was delayed, by a busy machine or a pause, packets may still be unread when the keep alive
    /// expires. The connection therefore times out only if a second check finds no packet either.
    mutating func checkIdle(since lastRead: NIODeadline, now: NIODeadline) -> IdleDecision {
        guard let limit = self.idleLimit, now - lastRead >= limit else { return .isAllowed }
        guard self.doubtfulSince != lastRead else { return .isTooLong }
        self.doubtfulSince = lastRead
        return .isDoubtful
    }

    mutating func onAnnounced() { self.isAnnounced = true }

    mutating func onFinishing() { self.isFinishing = true }

    mutating func onFailure() { self.hasFailed = true }

    mutating func onEndOfInput() { self.isEnding = true }

    /// The client's queue is full. Returns whether a disconnection must be scheduled.
    mutating func markForDisconnect() -> Bool {
        self.phase != .closed && !exchange(&self.isMarkedForDisconnect, with: true)
    }

    mutating func onClosed() {
        self.phase = .closed
    }
}
