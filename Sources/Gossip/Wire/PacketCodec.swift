import Support

/// The content of a UDP payload after its layers have been removed.
struct DecodedPacket: Equatable, Sendable {
    var messages: [GossipMessage] = []
    /// The number of compound parts that could not be decoded. The other parts are still used.
    var malformedParts = 0
}

/// The inner layers of a UDP payload: CRC, compression and compounds, as in memberlist's net.go and util.go. `Sealing`
/// has removed the outer ones, label and encryption.
enum PacketCodec {
    /// The overhead of a compound message in bytes: a type and a count, plus a length for each part.
    static let compoundOverhead = 2
    static let partOverhead = 2
    /// The maximum number of parts in a compound. memberlist 0.2.2, which Debian's Serf uses, drops larger compounds.
    static let partsMax = 127
    /// The size of the CRC layer: a type byte and the checksum.
    static let crcOverhead = 5

    // MARK: Decoding

    static func decode(_ bytes: [UInt8], limits: WireLimits = .packet) throws(WireError) -> DecodedPacket {
        guard let first = bytes.first else { throw .truncated(needed: 1) }
        var range = 0..<bytes.count
        if first == MessageType.hasCRC.rawValue {
            guard bytes.count > self.crcOverhead else { throw .truncated(needed: self.crcOverhead + 1) }
            let expected = bytes[1..<5].reduce(UInt32(0)) { $0 << 8 | UInt32($1) }
            range = self.crcOverhead..<bytes.count
            guard CRC32.checksum(bytes[range]) == expected else { throw .checksumMismatch }
        }
        var result = DecodedPacket()
        var budget = limits.decompressedBytes
        try self.decode(bytes, range, limits, limits.nestingDepth, &budget, &result)
        return result
    }

    private static func decode(
        _ bytes: [UInt8],
        _ range: Range<Int>,
        _ limits: WireLimits,
        _ depth: Int,
        _ budget: inout Int,
        _ result: inout DecodedPacket
    ) throws(WireError) {
        guard depth > 0 else { throw .limitExceeded(.nestingDepth) }
        guard result.messages.count < limits.messages else { throw .limitExceeded(.messagesInPacket) }
        var reader = MessagePackReader(bytes, range: range)
        let typeByte = try reader.readByte()
        guard let type = MessageType(rawValue: typeByte) else { throw .unknownMessageType(typeByte) }
        switch type {
        case .compound:
            try self.decodeCompound(bytes, reader.offset..<range.upperBound, limits, depth, &budget, &result)
        case .compress:
            let inner = try self.decompress(&reader, limits, &budget)
            try self.decode(inner, 0..<inner.count, limits, depth - 1, &budget, &result)
        case .user:
            result.messages.append(.user(Array(bytes[reader.offset..<range.upperBound])))
        case .pushPull, .encrypt, .hasCRC, .hasLabel, .error:
            throw .unknownMessageType(typeByte)
        case .ping, .indirectPing, .ack, .suspect, .alive, .dead, .nack:
            if let message = try GossipMessage.decodeBody(type, &reader, limits: limits) {
                result.messages.append(message)
            }
        }
    }

    private static func decodeCompound(
        _ bytes: [UInt8],
        _ range: Range<Int>,
        _ limits: WireLimits,
        _ depth: Int,
        _ budget: inout Int,
        _ result: inout DecodedPacket
    ) throws(WireError) {
        guard let count = bytes[range].first.map(Int.init) else { throw .truncated(needed: range.lowerBound + 1) }
        let table = range.lowerBound + 1
        var part = table + self.partOverhead * count
        guard part <= range.upperBound else { throw .truncated(needed: part) }
        for index in 0..<count {
            let length = Int(bytes[table + 2 * index]) << 8 | Int(bytes[table + 2 * index + 1])
            guard length <= range.upperBound - part else {
                result.malformedParts += count - index
                return
            }
            do throws(WireError) {
                try self.decode(bytes, part..<(part + length), limits, depth - 1, &budget, &result)
            } catch {
                // An exceeded limit invalidates the whole packet. Any other error affects only this part.
                if case .limitExceeded = error { throw error }
                result.malformedParts += 1
            }
            part += length
        }
    }

    /// Decompresses the body of a `compress` message, and subtracts the decompressed size from the budget.
    static func decompress(
        _ reader: inout MessagePackReader,
        _ limits: WireLimits,
        _ budget: inout Int
    ) throws(WireError) -> [UInt8] {
        var algorithm: UInt64 = 0
        var content = 0..<0
        var remaining = try reader.readMapCount(limit: limits.mapEntries)
        while let key = try reader.nextKey(&remaining) {
            switch key {
            case "Algo": algorithm = try reader.readUnsigned()
            case "Buf": content = try reader.readRaw()
            default: try reader.skip(depth: limits.nestingDepth)
            }
        }
        guard algorithm == 0 else { throw .badCompression }
        let inner = try LZW.decompress(reader.bytes[content], limit: budget)
        budget -= inner.count
        return inner
    }

    // MARK: Encoding

    /// Builds one UDP payload from encoded messages. Several messages are wrapped in a compound.
    ///
    /// - Parameters:
    ///   - withCRC: Whether to add a CRC. Set it only if the receiver's version vector shows support for one.
    ///   - compresses: Whether to compress the payload if that makes it smaller.
    static func encode(_ parts: [[UInt8]], withCRC: Bool, compresses: Bool = false) -> [UInt8] {
        precondition(parts.count <= self.partsMax, "a compound holds at most \(self.partsMax) parts")
        var content: [UInt8] = []
        if let only = parts.first, parts.count == 1 {
            content = only
        } else {
            content += [MessageType.compound.rawValue, UInt8(parts.count)]
            for part in parts {
                content.append(UInt8(truncatingIfNeeded: part.count >> 8))
                content.append(UInt8(truncatingIfNeeded: part.count))
            }
            for part in parts { content += part }
        }
        if compresses { content = self.compressed(content) }
        guard withCRC else { return content }
        let checksum = CRC32.checksum(content)
        return [MessageType.hasCRC.rawValue]
            + stride(from: 24, through: 0, by: -8).map { UInt8(truncatingIfNeeded: checksum >> UInt32($0)) } + content
    }

    /// The content as a compress message, or unchanged if that would not be smaller.
    static func compressed(_ content: [UInt8]) -> [UInt8] {
        var writer = MessagePackWriter(type: .compress)
        writer.writeMap(count: 2)
        writer.write("Algo", UInt64(0))
        writer.write("Buf", LZW.compress(content))
        return writer.bytes.count < content.count ? writer.bytes : content
    }
}
