import NIOCore
import Protocol

/// Parses hexadecimal digits, ignoring spaces and newlines.
func bytes(_ hex: String) -> [UInt8] {
    let digits = hex.utf8.filter { $0 != UInt8(ascii: " ") && $0 != UInt8(ascii: "\n") }
    return stride(from: 0, to: digits.count, by: 2).map { index in
        UInt8(String(decoding: digits[index..<index + 2], as: UTF8.self), radix: 16) ?? 0
    }
}

/// Runs `body` and returns its value or its error as a `Result`.
func outcome<T>(_ body: () throws(ProtocolError) -> T) -> Result<T, ProtocolError> {
    do throws(ProtocolError) {
        return .success(try body())
    } catch {
        return .failure(error)
    }
}

extension Result {
    var error: Failure? {
        if case .failure(let error) = self { return error }
        return nil
    }

    var value: Success? {
        if case .success(let value) = self { return value }
        return nil
    }
}

func scan(_ input: [UInt8], from offset: Int = 0, limit: Int = .max) throws(ProtocolError) -> Frame? {
    try FrameScanner.next(in: input.span.bytes, from: offset, maximumPacketSize: limit)
}

/// Decodes the single packet in the input, or returns `nil` if the input is incomplete.
func decode(
    _ input: [UInt8],
    _ version: ProtocolVersion,
    from sender: Sender = .client
) throws(ProtocolError) -> Packet? {
    guard let frame = try scan(input) else { return nil }
    return try PacketDecoder.decode(frame, in: input.span.bytes, version: version, from: sender)
}

/// The error that decoding the packet throws, if any.
func mistake(_ hex: String, _ version: ProtocolVersion, from sender: Sender = .client) -> ProtocolError? {
    outcome { () throws(ProtocolError) in try decode(bytes(hex), version, from: sender) }.error
}

func encode(_ packet: Packet, _ version: ProtocolVersion) throws(ProtocolError) -> [UInt8] {
    var buffer = ByteBuffer()
    try packet.encode(into: &buffer, version: version)
    return Array(buffer: buffer)
}

/// Returns a view of the PUBLISH packet in the input.
func publishView(
    _ input: [UInt8],
    _ version: ProtocolVersion,
    from sender: Sender = .client
) throws(ProtocolError) -> PublishView? {
    guard let frame = try scan(input) else { return nil }
    return try PublishView(frame: frame, in: input.span.bytes, version: version, from: sender)
}
