import DunlinBridgeCore
import LocalBroker
import NIOCore
import Protocol

/// A connection to a bridge's local session. Owned by the bridge's event loop.
///
/// The connection is *parked* until a splice uses it: its window is zero, so the broker sends it no queued messages.
final class LocalConnection {
    enum Event {
        /// The subscriptions are stored.
        case ready
        /// A subscription was refused. The connection remains usable.
        case problem(String)
        /// The connection has closed. The reason code is from CONNACK or DISCONNECT, if there was one.
        case closed(ReasonCode?)
    }

    let endpoint: BridgeEndpoint
    let link: BridgeSessionConnection
    /// `connAck` and `session` are nil until CONNACK arrives.
    private(set) var connAck: ConnAck?
    private(set) var session: LocalSession?
    private(set) var isReady: Bool = false

    private let plan: BridgePlan
    private var onEvent: ((Event) -> Void)?

    /// Connects to the local session. No event is delivered before the initializer returns.
    init(_ plan: BridgePlan, broker: Broker, onEvent: @escaping (Event) -> Void) throws {
        let name: String = plan.configuration.name
        self.plan = plan
        self.onEvent = onEvent
        self.endpoint = BridgeEndpoint()
        self.link = try broker.connectBridge(name: name, window: 0, handler: self.endpoint)
        try self.endpoint.send(.connect(Self.connect(name: name)), version: .v5)
        self.endpoint.onEvent = { event in
            if event == .read { self.readPackets() }
            if event == .closed { self.end(nil) }
        }
    }

    /// The CONNECT packet for the local session. The `BridgeSessionConnection` determines the session, so the client
    /// identifier is only informative.
    static func connect(name: String) -> Connect {
        var connect: Connect = Connect(version: .v5, cleanStart: false, clientIdentifier: "$bridge/\(name)")
        connect.properties.sessionExpiryInterval = .max
        return connect
    }

    /// Changes the session's state and sends the resulting packets.
    func update(_ body: (inout LocalSession) -> Void) {
        guard var session: LocalSession = self.session else { return }
        body(&session)
        let packets: [Packet] = session.takeOutput()
        self.session = session
        do throws(ProtocolError) {
            for packet in packets { try self.endpoint.send(packet, version: .v5) }
        } catch {
            self.emit(.problem("cannot subscribe on this node: \(error.message); check the rules"))
        }
    }

    func onPacket(_ packet: Packet) {
        switch packet {
        case .connAck(let connAck):
            guard !connAck.reason.isError else { return self.end(connAck.reason) }
            self.connAck = connAck
            self.session = LocalSession(
                self.plan,
                subscriptions: self.link.subscriptions,
                isRestored: self.link.isRestored
            )
        case .disconnect(let disconnect):
            return self.end(disconnect.reason)
        default:
            break
        }
        var problem: String?
        self.update { problem = $0.onPacket(packet) }
        if let problem { self.emit(.problem(problem)) }
        guard !self.isReady, self.session?.isSettled == true else { return }
        self.isReady = true
        self.emit(.ready)
    }

    /// Disconnects without further events. The broker still reads what was written before.
    func close() {
        self.onEvent = nil
        self.endpoint.onEvent = nil
        // Close the window, so that the last acknowledgements do not cause more queued messages to be sent.
        self.link.setWindow(0)
        if self.connAck != nil {
            var bytes: ByteBuffer = ByteBuffer()
            ShortPackets.writeDisconnect(version: .v5, into: &bytes)
            self.endpoint.write(bytes)
            self.endpoint.flush()
        }
        self.endpoint.close()
    }

    private func readPackets() {
        do throws(ProtocolError) {
            while self.onEvent != nil, let packet = try self.endpoint.takePacket(version: .v5) { self.onPacket(packet) }
        } catch {
            self.end(error.reason)
        }
    }

    private func emit(_ event: Event) {
        let receiver: ((Event) -> Void)? = self.onEvent
        receiver?(event)
    }

    private func end(_ reason: ReasonCode?) {
        self.endpoint.close()
        self.emit(.closed(reason))
        self.onEvent = nil
    }
}

@available(*, unavailable)
extension LocalConnection: Sendable {}
