package import LocalBroker
import Support

/// Requests the packets exchanged with a client since the previous request. The trace lasts while the caller keeps
/// polling.
package struct TraceRequest: ControlRequest {
    package static let command = "trace"

    package var id: String
    /// The `next` value of the previous response.
    package var after: UInt64?
    /// The `after` value for each node, in a request that goes to several nodes.
    var afterByNode: [String: UInt64]?

    package init(id: String, after: UInt64? = nil) {
        self.id = id
        self.after = after
    }

    package func respond(on status: StatusCollector) async throws -> Response {
        let after: UInt64 = self.after ?? self.afterByNode?[status.identity.name] ?? 0
        guard let part = await status.broker.trace(self.id, after: after) else {
            throw ControlFailure("four clients are already being traced; stop a trace and try again in 15 seconds")
        }
        return Response(part)
    }

    package struct Response: Codable, Equatable, Sendable {
        package var items: [Item]
        package var next: UInt64
        /// The number of packets omitted because the trace buffer overflowed.
        package var missed: UInt64
    }

    package struct Item: Codable, Equatable, Sendable {
        package var time: String
        /// `in` from the client, `out` to it.
        package var direction: String
        package var type: String
        package var size: Int
        package var packetID: UInt16?
        package var topic: String?
        package var qos: UInt8?
        package var retain: Bool?
        package var dup: Bool?
        /// The first 256 bytes of the payload, if they are text.
        package var payload: String?
        /// The first 256 bytes of the payload in base64, if they are not text.
        package var payloadBase64: String?
        package var payloadSize: Int?
        package var text: String?
        /// Set by `ClusterTraceRequest`.
        package var node: String?

        package enum CodingKeys: String, CodingKey {
            case time, direction, type, size
            case packetID = "packet_id"
            case topic, qos, retain, dup, payload
            case payloadBase64 = "payload_base64"
            case payloadSize = "payload_size"
            case text, node
        }
    }
}

extension TraceRequest.Response {
    package init(_ part: TracePart) {
        self.init(items: part.packets.map(TraceRequest.Item.init), next: part.next, missed: part.missed)
    }
}

extension TraceRequest.Item {
    package init(_ packet: TracedPacket) {
        let isPublish = packet.qos != nil
        self.time = TimeText.of(milliseconds: packet.time)
        self.direction = packet.direction.rawValue
        self.type = packet.type
        self.size = packet.size
        self.packetID = packet.packetID == 0 ? nil : packet.packetID
        self.topic = packet.topic
        self.qos = packet.qos
        self.retain = isPublish ? packet.isRetained : nil
        self.dup = isPublish ? packet.isDuplicate : nil
        let isTruncated = packet.payloadSize > packet.payload.count
        self.payload = isPublish ? PayloadText.text(packet.payload, isTruncated: isTruncated) : nil
        self.payloadBase64 = isPublish && self.payload == nil ? Base64.encode(packet.payload) : nil
        self.payloadSize = isPublish ? packet.payloadSize : nil
        self.text = packet.text
    }

    /// One line for a terminal.
    package var line: String {
        var words = [String(self.time.dropFirst(11).prefix(12)), self.direction == "in" ? ">" : "<", self.type]
        if let topic { words.append(topic.logged) }
        if let qos { words.append("QoS \(qos)") }
        if self.retain == true { words.append("retained") }
        if self.dup == true { words.append("dup") }
        if let packetID { words.append("id \(packetID)") }
        if let payloadSize { words.append("\(payloadSize) B") }
        if let payload = self.payload ?? self.payloadBase64.map({ "base64 \($0)" }), !payload.isEmpty {
            words.append(payload.logged)
        }
        if let text { words.append(text.logged) }
        return words.joined(separator: "  ")
    }
}
