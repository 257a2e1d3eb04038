/// A fully validated UNSUBSCRIBE that is parsed in place, without allocating.
///
/// The offsets are relative to the span that contains the frame, and are valid as long as its bytes are.
package struct UnsubscribeView: Sendable {
    package let packetID: UInt16
    /// The MQTT 5 properties without their length.
    package let properties: Range<Int>
    /// The topic filters, in order. There is at least one.
    package let filters: Filters

    /// Parses and validates the UNSUBSCRIBE packet in a frame.
    package init(frame: Frame, in bytes: RawSpan, version: ProtocolVersion) throws(ProtocolError) {
        try frame.checkFlags(.unsubscribe, version)
        var cursor = Cursor(frame)
        try self.init(&cursor, in: bytes, version)
    }

    init(_ cursor: inout Cursor, in bytes: RawSpan, _ version: ProtocolVersion) throws(ProtocolError) {
        self.packetID = try cursor.readPacketID(bytes)
        var properties = PropertyScan(emptyAt: cursor.offset)
        if version == .v5 {
            properties = try PropertyScan(&cursor, in: bytes, allowed: .unsubscribe)
        }
        self.properties = properties.content
        if cursor.isAtEnd {
            throw .violation("MQTT-3.10.3-2", at: cursor.offset, "UNSUBSCRIBE without a topic filter")
        }
        self.filters = Filters(offset: cursor.offset, end: cursor.end)
        while !cursor.isAtEnd {
            try TopicFilter.validate(bytes, try cursor.readBinary(bytes), shared: version == .v5)
        }
    }

    /// Iterates over the filters of a validated UNSUBSCRIBE.
    package struct Filters: Sendable {
        fileprivate var offset: Int
        fileprivate let end: Int

        /// The byte range of the next filter, or `nil` after the last.
        /// - Parameter bytes: the span the view was read from.
        package mutating func next(in bytes: RawSpan) -> Range<Int>? {
            guard self.offset < self.end else { return nil }
            let length = bytes.unsafeLoadUnaligned(fromByteOffset: self.offset, as: UInt16.self)
            let start = self.offset + 2
            self.offset = start + Int(UInt16(bigEndian: length))
            return start..<self.offset
        }
    }
}
