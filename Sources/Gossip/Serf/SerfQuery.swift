/// A query that one member sends to all members, or to those that its filters select.
struct SerfQuery: Equatable, Sendable {
    /// The maximum size of a query or a response, in bytes.
    static let bytesMax = 1_024
    /// Every receiver that the filters admit is to acknowledge the query.
    static let acknowledgeFlag: UInt32 = 1
    /// The receiver does not pass the query on.
    static let noBroadcastFlag: UInt32 = 2

    var time: UInt64 = 0
    /// Distinguishes queries with the same Lamport time.
    var id: UInt32 = 0
    /// The sender's address, to which responses are sent.
    var address: [UInt8] = []
    var port: UInt16 = 0
    var sourceNode = ""
    var filters: [[UInt8]] = []
    var flags: UInt32 = 0
    var relayFactor: UInt8 = 0
    var timeoutNanoseconds: UInt64 = 0
    var name = ""
    var payload: [UInt8] = []

    /// Encodes the query as the payload of a memberlist user message.
    func encoded() -> [UInt8] {
        var writer = MessagePackWriter()
        writer.writeByte(SerfMessageType.query.rawValue)
        writer.writeMap(count: 11)
        writer.write("Addr", self.address)
        writer.writeText("Filters")
        writer.writeArray(count: self.filters.count)
        for filter in self.filters { writer.writeBytes(filter) }
        writer.write("Flags", self.flags)
        writer.write("ID", self.id)
        writer.write("LTime", self.time)
        writer.write("Name", self.name)
        writer.write("Payload", self.payload)
        writer.write("Port", self.port)
        writer.write("RelayFactor", self.relayFactor)
        writer.write("SourceNode", self.sourceNode)
        writer.write("Timeout", self.timeoutNanoseconds)
        return writer.bytes
    }

    init() {}

    /// Reads the payload of a user message.
    init(payload: [UInt8]) throws(WireError) {
        var reader = MessagePackReader(payload, range: 1..<payload.count)
        let limits = WireLimits.packet
        var remaining = try reader.readMapCount(limit: limits.mapEntries)
        while let key = try reader.nextKey(&remaining) {
            switch key {
            case "Addr": self.address = try reader.readBytes()
            case "Filters":
                for _ in 0..<(try reader.readArrayCount(limit: limits.arrayElements)) {
                    self.filters.append(try reader.readBytes())
                }
            case "Flags": self.flags = try reader.readInteger()
            case "ID": self.id = try reader.readInteger()
            case "LTime": self.time = try reader.readUnsigned()
            case "Name": self.name = try reader.readText()
            case "Payload": self.payload = try reader.readBytes()
            case "Port": self.port = try reader.readInteger()
            case "RelayFactor": self.relayFactor = try reader.readInteger()
            case "SourceNode": self.sourceNode = try reader.readText()
            case "Timeout": self.timeoutNanoseconds = try reader.readUnsigned()
            default: try reader.skip(depth: limits.nestingDepth)
            }
        }
    }

    var wantsAcknowledgement: Bool { self.flags & Self.acknowledgeFlag != 0 }
    var isBroadcast: Bool { self.flags & Self.noBroadcastFlag == 0 }
}

/// A member's response, sent directly to the node that asked.
struct SerfQueryResponse: Equatable, Sendable {
    /// Time and identifier of the query.
    var time: UInt64 = 0
    var id: UInt32 = 0
    var from = ""
    var flags: UInt32 = 0
    var payload: [UInt8] = []

    /// Encodes the response as the payload of a memberlist user message.
    func encoded() -> [UInt8] {
        var writer = MessagePackWriter()
        writer.writeByte(SerfMessageType.queryResponse.rawValue)
        writer.writeMap(count: 5)
        writer.write("Flags", self.flags)
        writer.write("From", self.from)
        writer.write("ID", self.id)
        writer.write("LTime", self.time)
        writer.write("Payload", self.payload)
        return writer.bytes
    }

    init(to query: SerfQuery, from name: String, flags: UInt32 = 0, payload: [UInt8] = []) {
        self.time = query.time
        self.id = query.id
        self.from = name
        self.flags = flags
        self.payload = payload
    }

    /// Reads the payload of a user message.
    init(payload: [UInt8]) throws(WireError) {
        var reader = MessagePackReader(payload, range: 1..<payload.count)
        let limits = WireLimits.packet
        var remaining = try reader.readMapCount(limit: limits.mapEntries)
        while let key = try reader.nextKey(&remaining) {
            switch key {
            case "Flags": self.flags = try reader.readInteger()
            case "From": self.from = try reader.readText()
            case "ID": self.id = try reader.readInteger()
            case "LTime": self.time = try reader.readUnsigned()
            case "Payload": self.payload = try reader.readBytes()
            default: try reader.skip(depth: limits.nestingDepth)
            }
        }
    }

    var isAcknowledgement: Bool { self.flags & SerfQuery.acknowledgeFlag != 0 }
}
