package import NIOCore
package import Protocol

/// The encoding of a message between shards, in queues and on links. It is independent of any client's protocol
/// version.
///
/// ```
/// flags u8        bits 0-1 QoS, bit 2 retain, bit 3 properties, bit 4 expiry, bit 5 stamp, bit 6 origin, bit 7 groups
/// [stamp u64]     hybrid timestamp, big-endian
/// [expiry u64]    by the broker's clock, big-endian
/// [groups length, variable byte integer; the share groups that the message is for: `NamedGroups`]
/// [origin length, variable byte integer; a `MessageOrigin`, a `MessageID`, or both]
/// topic length u16, topic
/// [properties length, variable byte integer; MQTT 5 property bytes]
/// payload         to the end of the record
/// ```
///
/// A record does not contain its own length. Of the origin, queues keep only the `PublicationTime` and `MessageID`, and
/// retained messages only their `RetainedPublisher`, their `PublicationTime` and some wills' `MessageID`.
/// `docs/internals/link-protocol.md` describes the format.
package enum MessageRecord {
    private static var retainFlag: UInt8 { RecordFlags.retain }
    private static let propertiesFlag: UInt8 = 0x08
    private static let expiryFlag: UInt8 = 0x10
    private static let stampFlag: UInt8 = 0x20
    private static let originFlag: UInt8 = 0x40
    /// The record is only for the share groups that it names.
    private static var groupsFlag: UInt8 { RecordFlags.groups }

    /// The number of bytes that `append` will write.
    @inline(__always)
    package static func size(of message: MessageView, keepsOrigin: Bool = false) -> Int {
        var size = 1 + 2 + Self.bodySize(of: message)
        if message.stamp != 0 { size += 8 }
        if message.expiry != 0 { size += 8 }
        if message.groups.count > 0 {
            size += Self.integerSize(message.groups.count) + message.groups.count
        }
        let originSize: Int = Self.originSize(of: message, keepsOrigin)
        if originSize > 0 { size += Self.integerSize(originSize) + originSize }
        return size
    }

    /// The size of the record's *body*, which is everything after the topic length.
    @inline(__always)
    static func bodySize(of message: MessageView) -> Int {
        message.bodyCount + (message.properties.count > 0 ? Self.integerSize(message.properties.count) : 0)
    }

    /// The body of a record, given the message that was read from it.
    static func body(of record: UnsafeRawBufferPointer, _ message: MessageView) -> UnsafeRawBufferPointer {
        guard let start = record.baseAddress, let topic = message.topic.baseAddress else { return record }
        return UnsafeRawBufferPointer(rebasing: record[(topic - start)...])
    }

    @inline(__always)
    private static func originSize(of message: MessageView, _ keepsOrigin: Bool) -> Int {
        (keepsOrigin || message.hasOnlyTime ? message.origin.count : 0) &+ (message.id.isPresent ? MessageID.size : 0)
    }

    /// Appends the record of a message, with `qos` in place of the message's own.
    package static func append(
        _ message: MessageView,
        qos: QoS,
        to buffer: inout ByteBuffer,
        keepsOrigin: Bool = false
    ) {
        let size = Self.size(of: message, keepsOrigin: keepsOrigin)
        buffer.writeWithUnsafeMutableBytes(minimumWritableBytes: size) { target in
            Self.write(message, qos: qos, to: target, keepsOrigin)
            return size
        }
    }

    /// Appends the head of a message's record: all but its shared bytes, which are returned. Does nothing for a message
    /// without a `SharedPayload`.
    static func appendHead(
        of message: MessageView,
        qos: QoS,
        to buffer: inout ByteBuffer,
        keepsOrigin: Bool = false
    ) -> SharedPayload? {
        guard let owner: SharedPayload = message.sharedPayload else { return nil }
        let shared: SharedPayload = message.hasSharedBody ? owner : owner.suffix(message.payload.count)
        let start: Int = buffer.writerIndex
        Self.append(message.excluding(shared), qos: qos, to: &buffer, keepsOrigin: keepsOrigin)
        guard message.hasSharedBody, let flags: UInt8 = buffer.getInteger(at: start) else { return shared }
        if !message.properties.isEmpty { buffer.setInteger(flags | Self.propertiesFlag, at: start) }
        buffer.setInteger(UInt16(message.topic.count), at: buffer.writerIndex - 2)
        return shared
    }

    /// Appends the record preceded by its length as a variable byte integer, as links carry it.
    package static func appendWithLength(
        _ message: MessageView,
        qos: QoS,
        to buffer: inout ByteBuffer,
        keepsOrigin: Bool = true
    ) {
        let size = Self.size(of: message, keepsOrigin: keepsOrigin)
        buffer.writeWithUnsafeMutableBytes(minimumWritableBytes: size + 5) { target in
            let prefix = Self.writeInteger(size, to: target)
            Self.write(message, qos: qos, to: UnsafeMutableRawBufferPointer(rebasing: target[prefix...]), keepsOrigin)
            return prefix + size
        }
    }

    /// Writes the record of a message into `target`, which must have room for `size(of:)` bytes.
    static func write(
        _ message: MessageView,
        qos: QoS,
        to target: UnsafeMutableRawBufferPointer,
        _ keepsOrigin: Bool
    ) {
        let originSize: Int = Self.originSize(of: message, keepsOrigin)
        let hasOrigin = originSize > 0
        var flags = qos.rawValue
        if message.retain { flags |= Self.retainFlag }
        if message.properties.count > 0 { flags |= Self.propertiesFlag }
        if message.expiry != 0 { flags |= Self.expiryFlag }
        if message.stamp != 0 { flags |= Self.stampFlag }
        if hasOrigin { flags |= Self.originFlag }
        if message.groups.count > 0 { flags |= Self.groupsFlag }
        target[0] = flags
        var at = 1
        if message.stamp != 0 {
            target.storeBytes(of: message.stamp.bigEndian, toByteOffset: at, as: UInt64.self)
            at += 8
        }
        if message.expiry != 0 {
            target.storeBytes(of: message.expiry.bigEndian, toByteOffset: at, as: UInt64.self)
            at += 8
        }
        if message.groups.count > 0 { Self.copyWithLength(message.groups, to: target, at: &at) }
        if hasOrigin {
            at = Self.writeInteger(originSize, to: target, at: at)
            if keepsOrigin || message.hasOnlyTime { Self.copy(message.origin, to: target, at: &at) }
            if message.id.isPresent {
                target.storeBytes(of: message.id.stream.bigEndian, toByteOffset: at, as: UInt64.self)
                target.storeBytes(of: message.id.sequence.bigEndian, toByteOffset: at + 8, as: UInt64.self)
                at += MessageID.size
            }
        }
        target.storeBytes(
            of: UInt16(truncatingIfNeeded: message.topic.count).bigEndian,
            toByteOffset: at,
            as: UInt16.self
        )
        Self.writeBody(of: message, to: target, at: at + 2)
    }

    @inline(__always)
    static func writeBody(of message: MessageView, to target: UnsafeMutableRawBufferPointer, at start: Int) {
        var at: Int = start
        Self.copy(message.topic, to: target, at: &at)
        if message.properties.count > 0 { Self.copyWithLength(message.properties, to: target, at: &at) }
        Self.copy(message.payload, to: target, at: &at)
    }

    private static func copyWithLength(
        _ source: UnsafeRawBufferPointer,
        to target: UnsafeMutableRawBufferPointer,
        at: inout Int
    ) {
        at = Self.writeInteger(source.count, to: target, at: at)
        Self.copy(source, to: target, at: &at)
    }

    @inline(__always)
    private static func copy(
        _ source: UnsafeRawBufferPointer,
        to target: UnsafeMutableRawBufferPointer,
        at: inout Int
    ) {
        guard source.count > 0 else { return }
        UnsafeMutableRawBufferPointer(rebasing: target[at..<(at + source.count)]).copyMemory(from: source)
        at += source.count
    }

    /// Reads a record that fills `bytes`; nil if it is malformed, which can happen only if it came from a peer.
    package static func read(_ bytes: UnsafeRawBufferPointer) -> MessageView? { Self.read(head: bytes, shared: nil) }

    /// Reads a record that consists of `bytes` and, if there are any, the shared bytes.
    @inline(__always)
    static func read(head: UnsafeRawBufferPointer, shared: SharedPayload?) -> MessageView? {
        var bytes: UnsafeRawBufferPointer = head
        guard bytes.count >= 3 else { return nil }
        let flags = bytes[0]
        guard let qos = QoS(rawValue: flags & 0x03) else { return nil }
        var at = 1
        var stamp: UInt64 = 0
        var expiry: UInt64 = 0
        if flags & Self.stampFlag != 0 {
            guard bytes.count >= at + 8 else { return nil }
            stamp = UInt64(bigEndian: bytes.loadUnaligned(fromByteOffset: at, as: UInt64.self))
            at += 8
        }
        if flags & Self.expiryFlag != 0 {
            guard bytes.count >= at + 8 else { return nil }
            expiry = UInt64(bigEndian: bytes.loadUnaligned(fromByteOffset: at, as: UInt64.self))
            at += 8
        }
        var groups = UnsafeRawBufferPointer(start: nil, count: 0)
        if flags & Self.groupsFlag != 0 {
            guard let part = Self.readWithLength(bytes, at: &at), part.count > 0 else { return nil }
            groups = part
        }
        var origin = UnsafeRawBufferPointer(start: nil, count: 0)
        if flags & Self.originFlag != 0 {
            guard let part = Self.readWithLength(bytes, at: &at), part.count > 0 else { return nil }
            origin = part
        }
        guard bytes.count >= at + 2 else { return nil }
        let topicCount = Int(UInt16(bigEndian: bytes.loadUnaligned(fromByteOffset: at, as: UInt16.self)))
        at += 2
        let hasSharedBody: Bool = shared != nil && at == bytes.count
        if let shared, hasSharedBody { (bytes, at) = (shared.bytes, 0) }
        guard topicCount > 0, bytes.count >= at + topicCount else { return nil }
        let topic = UnsafeRawBufferPointer(rebasing: bytes[at..<(at + topicCount)])
        at += topicCount
        var properties = UnsafeRawBufferPointer(start: nil, count: 0)
        if flags & Self.propertiesFlag != 0 {
            guard let part = Self.readWithLength(bytes, at: &at) else { return nil }
            properties = part
        }
        var message = MessageView(
            topic: topic,
            properties: properties,
            payload: UnsafeRawBufferPointer(rebasing: bytes[at...]),
            qos: qos,
            retain: flags & Self.retainFlag != 0,
            expiry: expiry,
            stamp: stamp
        )
        message.groups = groups
        if origin.count >= MessageID.size { message.id = MessageID.take(from: &origin) }
        message.origin = origin
        if let shared, hasSharedBody {
            message.setBody(shared)
        } else if let shared {
            guard at == bytes.count else { return nil }
            message.setPayload(shared)
        }
        return message
    }

    /// Whether a record, preceded by its length, is addressed to one of these share groups.
    package static func names(anyOf groups: Set<[UInt8]>, _ record: ByteBuffer) -> Bool {
        record.withUnsafeReadableBytes { bytes in
            var offset: Int = 0
            let named: NamedGroups? = Self.next(in: bytes, at: &offset).flatMap { NamedGroups($0.groups) }
            return named?.filters.contains(where: groups.contains) ?? false
        }
    }

    /// Reads only the identity. In most queued records, the origin field directly follows the flags.
    @inline(__always)
    static func identity(of record: UnsafeRawBufferPointer) -> MessageID {
        let size: Int = PublicationTime.size + MessageID.size
        let end: Int = 2 + size
        let leadingFields: UInt8 = Self.stampFlag | Self.expiryFlag | Self.groupsFlag | Self.originFlag
        guard record.count >= end, record[0] & leadingFields == Self.originFlag, Int(record[1]) == size else {
            return Self.read(record)?.id ?? .absent
        }
        var origin: UnsafeRawBufferPointer = UnsafeRawBufferPointer(rebasing: record[2..<end])
        return MessageID.take(from: &origin)
    }

    /// Reads only the expiry; 0 if there is none.
    static func expiry(of record: UnsafeRawBufferPointer) -> UInt64 {
        guard let flags = record.first, flags & Self.expiryFlag != 0 else { return 0 }
        return Self.read(record)?.expiry ?? 0
    }

    static func hasOrigin(_ record: UnsafeRawBufferPointer) -> Bool {
        record.first.map { $0 & Self.originFlag != 0 } ?? false
    }

    /// Calls `body` with the record without its origin and identity.
    @inline(__always)
    static func withoutOrigin<Result>(
        _ record: UnsafeRawBufferPointer,
        _ body: (UnsafeRawBufferPointer) -> Result
    ) -> Result {
        guard Self.hasOrigin(record), var message = Self.read(record) else { return body(record) }
        message.id = .absent
        message.origin = UnsafeRawBufferPointer(start: nil, count: 0)
        var plain = ByteBuffer()
        Self.append(message, qos: message.qos, to: &plain)
        return plain.withUnsafeReadableBytes(body)
    }

    /// Converts the expiry times of records to another node's clock.
    ///
    /// - Parameter milliseconds: added to each expiry. The result is never before the start of the clock.
    package static func shiftExpiry(in records: inout ByteBuffer, by milliseconds: Int64) {
        guard milliseconds != 0 else { return }
        records.withUnsafeMutableReadableBytes { bytes in
            var at = 0
            while let (length, size) = Self.readInteger(UnsafeRawBufferPointer(bytes), at: at) {
                let start = at + size
                guard length <= bytes.count - start else { return }
                Self.shiftExpiry(UnsafeMutableRawBufferPointer(rebasing: bytes[start..<(start + length)]), milliseconds)
                at = start + length
            }
        }
    }

    /// Converts the expiry time of a single record.
    static func shiftExpiry(_ record: UnsafeMutableRawBufferPointer, _ milliseconds: Int64) {
        guard let flags = record.first, flags & Self.expiryFlag != 0 else { return }
        let at = flags & Self.stampFlag == 0 ? 1 : 9
        guard record.count >= at + 8 else { return }
        let expiry = UInt64(bigEndian: record.loadUnaligned(fromByteOffset: at, as: UInt64.self))
        record.storeBytes(of: expiry.shifted(by: milliseconds).bigEndian, toByteOffset: at, as: UInt64.self)
    }

    private static func readWithLength(_ bytes: UnsafeRawBufferPointer, at: inout Int) -> UnsafeRawBufferPointer? {
        guard let (count, size) = Self.readInteger(bytes, at: at), bytes.count >= at + size + count else { return nil }
        let start = at + size
        at = start + count
        return UnsafeRawBufferPointer(rebasing: bytes[start..<at])
    }

    /// Reads records that are each preceded by their length, up to the first that is malformed.
    ///
    /// - Returns: how many were read.
    @discardableResult
    static func forEach(in records: UnsafeRawBufferPointer, _ body: (MessageView) -> Void) -> Int {
        var at = 0
        var count = 0
        while let message = Self.next(in: records, at: &at) {
            body(message)
            count += 1
        }
        return count
    }

    /// Reads the next of several records that are each preceded by their length; nil at the end, or if it is malformed.
    static func next(in records: UnsafeRawBufferPointer, at: inout Int) -> MessageView? {
        guard at < records.count, let record = Self.readWithLength(records, at: &at) else { return nil }
        return Self.read(record)
    }

    /// Reads a variable byte integer of at most four bytes, and returns its value and encoded size.
    package static func readInteger(_ bytes: UnsafeRawBufferPointer, at start: Int) -> (value: Int, size: Int)? {
        var value = 0
        for index in 0..<4 {
            guard start + index < bytes.count else { return nil }
            let byte = bytes[start + index]
            value |= Int(byte & 0x7f) << (7 * index)
            if byte & 0x80 == 0 { return (value, index + 1) }
        }
        return nil
    }

    private static func integerSize(_ value: Int) -> Int {
        value < 0x80 ? 1 : value < 0x4000 ? 2 : value < 0x20_0000 ? 3 : 4
    }

    /// - Returns: the offset after the integer.
    @inline(__always)
    private static func writeInteger(_ value: Int, to target: UnsafeMutableRawBufferPointer, at start: Int = 0) -> Int {
        var rest = value
        var at = start
        repeat {
            let byte = UInt8(truncatingIfNeeded: rest & 0x7f)
            rest >>= 7
            target[at] = rest > 0 ? byte | 0x80 : byte
            at += 1
        } while rest > 0
        return at
    }
}
