import NIOCore
import Protocol
import Synchronization
import TestSupport

/// An MQTT 3.1.1 client that acknowledges every message and records them across the connections of its session.
final class AcknowledgingClient: Sendable {
    struct Message: Hashable, Sendable {
        var topic: String
        var payload: String
        var qos: UInt8
        var retain: Bool
    }

    /// CONNECT was refused, or got no response.
    struct Refusal: Error {
        var reason: ReasonCode?
    }

    private struct State {
        var messages: [Message] = []
        var connAck: ConnAck?
        var subscriptions = 0
        /// The number of this client's messages whose PUBACK or PUBCOMP has arrived.
        var completed = 0
        var nextPacketID: UInt16 = 1
        /// QoS 2 messages received and not yet released.
        var unreleased: Set<UInt16> = []
        /// Whether incoming messages are neither recorded nor acknowledged.
        var isUnresponsive = false

        mutating func respond(_ packet: Packet) -> Packet? {
            switch packet {
            case .connAck(let connAck): self.connAck = connAck
            case .subAck: self.subscriptions += 1
            case .ack(let ack):
                switch ack.kind {
                case .pubAck, .pubComp: self.completed += 1
                case .pubRec: return .ack(Ack(.pubRel, packetID: ack.packetID))
                case .pubRel:
                    guard !self.isUnresponsive else { return nil }
                    self.unreleased.remove(ack.packetID)
                    return .ack(Ack(.pubComp, packetID: ack.packetID))
                }
            case .publish(let publish): return self.take(publish)
            default: break
            }
            return nil
        }

        private mutating func take(_ publish: Publish) -> Packet? {
            guard !self.isUnresponsive else { return nil }
            if publish.qos != .exactlyOnce || self.unreleased.insert(publish.packetID).inserted {
                self.messages.append(
                    Message(
                        topic: publish.topic,
                        payload: publish.text,
                        qos: publish.qos.rawValue,
                        retain: publish.retain
                    )
                )
            }
            return switch publish.qos {
            case .atMostOnce: nil
            case .atLeastOnce: .ack(Ack(.pubAck, packetID: publish.packetID))
            case .exactlyOnce: .ack(Ack(.pubRec, packetID: publish.packetID))
            }
        }
    }

    private final class Memory: Sendable {
        let state: Mutex<State>

        init(_ state: sending State) {
            self.state = Mutex(state)
        }
    }

    private let client: TestClient
    private let memory: Memory

    private init(client: TestClient, memory: Memory) {
        self.client = client
        self.memory = memory
    }

    /// - Parameters:
    ///   - earlier: the client's earlier connection, whose session this one continues.
    ///   - isClean: whether to set Clean Session, which discards any earlier session and leaves none behind.
    static func connect(
        to address: SocketAddress,
        name: String,
        after earlier: AcknowledgingClient? = nil,
        isClean: Bool = true
    ) async throws -> AcknowledgingClient {
        var state = State()
        if let earlier {
            // Messages that the old connection still gets do not count.
            earlier.stopResponding()
            earlier.memory.state.withLock {
                state.messages = $0.messages
                state.unreleased = $0.unreleased
                state.nextPacketID = $0.nextPacketID
            }
        }
        let memory = Memory(state)
        let client = AcknowledgingClient(
            client: try await TestClient(
                to: address,
                version: .v311,
                response: { packet in memory.state.withLock { $0.respond(packet) } }
            ),
            memory: memory
        )
        client.client.post(
            .connect(Connect(version: .v311, cleanStart: isClean, keepAlive: 60, clientIdentifier: name))
        )
        guard try await eventually({ client.connAck != nil || client.client.isClosed }), client.isConnected else {
            throw Refusal(reason: client.connAck?.reason)
        }
        return client
    }

    func subscribe(_ filter: String, qos: UInt8) async throws -> Bool {
        let before = self.memory.state.withLock { $0.subscriptions }
        let subscription = Subscription(filter: filter, maximumQoS: QoS(rawValue: qos) ?? .exactlyOnce)
        self.client.post(.subscribe(Subscribe(packetID: self.nextPacketID(), subscriptions: [subscription])))
        return try await eventually { self.memory.state.withLock { $0.subscriptions > before } }
    }

    /// Publishes without waiting for an acknowledgement.
    func publish(_ topic: String, _ payload: String, qos: UInt8, retain: Bool = false) {
        let id = qos > 0 ? self.nextPacketID() : 0
        self.client.post(
            .message(topic, payload, QoS(rawValue: qos) ?? .exactlyOnce, retain: retain, id: id)
        )
    }

    func close() async throws {
        try await self.client.abort()
    }

    /// Stops recording and acknowledging incoming messages.
    func stopResponding() {
        self.memory.state.withLock { $0.isUnresponsive = true }
    }

    private var connAck: ConnAck? { self.memory.state.withLock { $0.connAck } }

    var isConnected: Bool { self.connAck?.reason == .success && !self.client.isClosed }
    var isSessionPresent: Bool { self.connAck?.sessionPresent == true }

    /// The number of this client's QoS 1 and 2 messages that have been fully acknowledged.
    var completed: Int { self.memory.state.withLock { $0.completed } }

    /// The number of messages received. Unlike `messages`, it does not copy them.
    var messageCount: Int { self.memory.state.withLock { $0.messages.count } }

    var messages: [Message] { self.memory.state.withLock { $0.messages } }

    private func nextPacketID() -> UInt16 {
        self.memory.state.withLock { state in
            defer { state.nextPacketID = state.nextPacketID == .max ? 1 : state.nextPacketID + 1 }
            return state.nextPacketID
        }
    }
}
