/// A response that one member asks another to forward. A query may request each response over several paths, since
/// packets can be lost.
struct SerfRelay: Equatable, Sendable {
    /// The maximum number of relays, regardless of the query.
    static let relaysMax = 5

    /// The node that sent the query; nil if the message has no valid address.
    var target: NodeAddress?
    var targetName = ""
    /// The complete response, which is forwarded unchanged.
    var payload: [UInt8] = []

    init(to target: NodeAddress, named name: String, _ payload: [UInt8]) {
        self.target = target
        self.targetName = name
        self.payload = payload
    }

    /// Encodes the relay request as the payload of a memberlist user message.
    func encoded() -> [UInt8] {
        var writer = MessagePackWriter()
        writer.writeByte(SerfMessageType.relay.rawValue)
        writer.writeMap(count: 2)
        writer.writeText("DestAddr")
        writer.writeMap(count: 3)
        writer.write("IP", self.target?.bytes ?? [])
        writer.write("Port", self.target?.port ?? 0)
        writer.write("Zone", "")
        writer.write("DestName", self.targetName)
        writer.append(self.payload)
        return writer.bytes
    }

    /// Reads the payload of a user message.
    init(payload: [UInt8]) throws(WireError) {
        var reader = MessagePackReader(payload, range: 1..<payload.count)
        let limits = WireLimits.packet
        var remaining = try reader.readMapCount(limit: limits.mapEntries)
        while let key = try reader.nextKey(&remaining) {
            switch key {
            case "DestAddr": self.target = try Self.address(&reader)
            case "DestName": self.targetName = try reader.readText()
            default: try reader.skip(depth: limits.nestingDepth)
            }
        }
        self.payload = Array(payload[reader.offset...])
    }

    private static func address(_ reader: inout MessagePackReader) throws(WireError) -> NodeAddress? {
        let limits = WireLimits.packet
        var bytes: [UInt8] = []
        var port: UInt16 = 0
        var remaining = try reader.readMapCount(limit: limits.mapEntries)
        while let key = try reader.nextKey(&remaining) {
            switch key {
            case "IP": bytes = try reader.readBytes()
            case "Port": port = try reader.readInteger()
            default: try reader.skip(depth: limits.nestingDepth)
            }
        }
        return NodeAddress(bytes: bytes, port: port)
    }
}
