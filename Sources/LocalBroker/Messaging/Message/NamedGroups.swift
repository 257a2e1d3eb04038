import NIOCore

/// The share groups to which a record from another node is addressed. One member of each group gets the message, and no
/// other subscriber does.
///
/// ```
/// key u32         the hash by which a hashing strategy chooses the member, big-endian
/// hops u8         how often the message has been sent to a node for these groups
/// filters         each: length u16, big-endian, the group's whole filter
/// ```
struct NamedGroups {
    static let headerSize = 5
    /// A message is forwarded again if the intended member has gone, but at most this many times.
    static let hopsMax: UInt8 = 8

    var key: UInt32
    var hops: UInt8
    private let bytes: UnsafeRawBufferPointer

    /// Nil if the bytes are malformed, which can happen only if they came from a peer.
    init?(_ bytes: UnsafeRawBufferPointer) {
        guard bytes.count >= Self.headerSize else { return nil }
        self.key = UInt32(bigEndian: bytes.loadUnaligned(as: UInt32.self))
        self.hops = bytes[4]
        self.bytes = UnsafeRawBufferPointer(rebasing: bytes[Self.headerSize...])
    }

    /// The groups' whole filters.
    var filters: [[UInt8]] {
        var filters: [[UInt8]] = []
        var at = 0
        while at + 2 <= self.bytes.count {
            let length = Int(UInt16(bigEndian: self.bytes.loadUnaligned(fromByteOffset: at, as: UInt16.self)))
            at += 2
            guard at + length <= self.bytes.count else { break }
            filters.append(Array(self.bytes[at..<(at + length)]))
            at += length
        }
        return filters
    }

    static func begin(key: UInt32, hops: UInt8, in buffer: inout ByteBuffer) {
        buffer.clear()
        buffer.writeInteger(key)
        buffer.writeInteger(hops)
    }

    static func add(_ filter: [UInt8], to buffer: inout ByteBuffer) {
        buffer.writeInteger(UInt16(truncatingIfNeeded: filter.count))
        buffer.writeBytes(filter)
    }
}

extension NamedGroups {
    /// Appends a record of the message that is for one group only.
    static func append(_ message: MessageView, forGroup filter: [UInt8], key: UInt32, to records: inout ByteBuffer) {
        var names = ByteBuffer()
        Self.begin(key: key, hops: 0, in: &names)
        Self.add(filter, to: &names)
        // The names are copied before the closure returns.
        names.withUnsafeReadableBytes { names in
            var copy: MessageView = message
            copy.groups = names
            MessageRecord.appendWithLength(copy, qos: copy.qos, to: &records)
        }
    }
}
