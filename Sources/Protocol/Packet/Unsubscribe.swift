/// An UNSUBSCRIBE packet (MQTT 5, section 3.10).
public struct Unsubscribe: Hashable, Sendable {
    public var packetID: UInt16
    /// The topic filters to remove. At least one is required. Compare filters by their `utf8`.
    public var filters: [String]
    public var properties: Properties

    public init(packetID: UInt16, filters: [String], properties: Properties = Properties()) {
        self.packetID = packetID
        self.filters = filters
        self.properties = properties
    }

    init(_ cursor: inout Cursor, in bytes: RawSpan, _ version: ProtocolVersion) throws(ProtocolError) {
        let view = try UnsubscribeView(&cursor, in: bytes, version)
        self.init(
            packetID: view.packetID,
            filters: [],
            properties: try Properties(validated: view.properties, in: bytes)
        )
        var remaining = view.filters
        while let filter = remaining.next(in: bytes) { self.filters.append(bytes.string(filter)) }
    }

    func encodeBody(into writer: inout PacketWriter, _ version: ProtocolVersion) throws(ProtocolError) {
        try writer.writePacketID(self.packetID)
        if version == .v5 { try self.properties.encode(into: &writer, allowed: .unsubscribe) }
        if self.filters.isEmpty {
            throw writer.unencodable("MQTT-3.10.3-2", "UNSUBSCRIBE without a topic filter")
        }
        for filter in self.filters {
            try writer.writeFilter(filter, version)
        }
    }
}
