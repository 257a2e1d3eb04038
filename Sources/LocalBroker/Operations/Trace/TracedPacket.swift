import Protocol

/// A packet between a client and this node.
package struct TracedPacket: Sendable, Equatable {
    package enum Direction: String, Sendable {
        case fromClient = "in"
        case toClient = "out"
    }

    /// The maximum number of payload bytes that are recorded.
    package static let payloadBytesMax = 256

    /// The wall-clock time, in milliseconds since the Unix epoch.
    package var time: UInt64
    package var direction: Direction
    /// The packet type's name in MQTT, such as `PUBLISH`.
    package var type: String
    package var size: Int
    /// 0 for none.
    package var packetID: UInt16 = 0
    /// The topic, QoS and flags of a PUBLISH.
    package var topic: String?
    package var qos: UInt8?
    package var isRetained = false
    package var isDuplicate = false
    /// The beginning of a PUBLISH's payload.
    package var payload: [UInt8] = []
    package var payloadSize = 0
    /// The filters or reason codes of a packet other than PUBLISH.
    package var text: String?
}

/// Decodes the packets of one direction of a connection.
struct PacketReader {
    private let direction: TracedPacket.Direction
    private let version: ProtocolVersion
    private var finder: PacketFinder
    /// The topic aliases seen since the trace started.
    private var aliases: [UInt16: String] = [:]

    init(_ direction: TracedPacket.Direction, _ version: ProtocolVersion, skipping skipped: Int = 0) {
        self.direction = direction
        self.version = version
        self.finder = PacketFinder(skipping: skipped)
    }

    mutating func take(_ bytes: UnsafeRawBufferPointer, at time: UInt64, _ found: (TracedPacket) -> Void) {
        var packets: [PacketFinder.Packet] = []
        self.finder.take(bytes) { packets.append($0) }
        for packet in packets { if let traced = self.read(packet, at: time) { found(traced) } }
    }

    private mutating func read(_ packet: PacketFinder.Packet, at time: UInt64) -> TracedPacket? {
        guard let first = packet.bytes.first, let type = PacketType(rawValue: first >> 4) else { return nil }
        var traced = TracedPacket(time: time, direction: self.direction, type: type.name, size: packet.size)
        packet.bytes.withUnsafeBytes { bytes in
            let bodyStart = 2 + bytes.dropFirst().prefix { $0 >= 0x80 }.count
            let frame = Frame(firstByte: first, start: 0, bodyStart: bodyStart, end: bytes.count)
            if type == .publish {
                self.readPublish(frame, bytes, packet.size, into: &traced)
            } else if packet.size == bytes.count {
                let sender: Sender = self.direction == .fromClient ? .client : .server
                let read = try? PacketDecoder.decode(frame, in: bytes.bytes, version: self.version, from: sender)
                traced.describe(read)
            }
        }
        return traced
    }

    private mutating func readPublish(
        _ frame: Frame,
        _ bytes: UnsafeRawBufferPointer,
        _ size: Int,
        into traced: inout TracedPacket
    ) {
        let sender: Sender = self.direction == .fromClient ? .client : .server
        // This fails only for an invalid packet, or one with a very long topic.
        guard let view = try? PublishView(frame: frame, in: bytes.bytes, version: self.version, from: sender) else {
            return
        }
        let topic = String(decoding: bytes[view.topic], as: UTF8.self)
        if view.topicAlias != 0, !topic.isEmpty { self.aliases[view.topicAlias] = topic }
        traced.topic = topic.isEmpty ? self.aliases[view.topicAlias] : topic
        traced.packetID = view.packetID
        traced.qos = view.qos.rawValue
        traced.isRetained = view.retain
        traced.isDuplicate = view.dup
        traced.payload = Array(bytes[view.payload].prefix(TracedPacket.payloadBytesMax))
        traced.payloadSize = size - view.payloadStart
    }
}

extension TracedPacket {
    /// Adds the details of a packet other than PUBLISH.
    fileprivate mutating func describe(_ packet: Packet?) {
        switch packet {
        case .connAck(let response)?: self.text = "\(response.reason)"
        case .ack(let ack)?:
            self.packetID = ack.packetID
            if ack.reason != .success { self.text = "\(ack.reason)" }
        case .subscribe(let subscribe)?:
            self.packetID = subscribe.packetID
            self.text = subscribe.subscriptions.map { "\($0.filter) QoS \($0.maximumQoS.rawValue)" }
                .joined(separator: ", ")
        case .subAck(let response)?:
            self.packetID = response.packetID
            self.text = response.reasons.map { "\($0)" }.joined(separator: ", ")
        case .unsubscribe(let unsubscribe)?:
            self.packetID = unsubscribe.packetID
            self.text = unsubscribe.filters.joined(separator: ", ")
        case .unsubAck(let response)?:
            self.packetID = response.packetID
            self.text = response.reasons.map { "\($0)" }.joined(separator: ", ")
        case .disconnect(let disconnect)?: self.text = "\(disconnect.reason)"
        default: break
        }
    }
}

extension PacketType {
    fileprivate var name: String { "\(self)".uppercased() }
}
