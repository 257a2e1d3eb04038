import NIOCore
import Protocol

/// Removes QoS 0 messages from the outbound buffer of a slow client.
enum PacketShedding {
    /// Removes a buffer's oldest QoS 0 messages until at most `keepBytes` remain, or no such message is left.
    ///
    /// The remaining bytes are not moved, since they may be many and a thousand buffers may be processed in a row. A
    /// message that sets a topic alias stays, as later ones may use the alias.
    ///
    /// - Parameters:
    ///   - head: how many bytes at the beginning belong to a packet that was sent in part. They stay.
    ///   - buffer: after the first `head` bytes, it must contain whole packets that this broker has encoded.
    /// - Returns: how many messages were removed.
    static func shed(
        _ buffer: inout ByteBuffer,
        head: Int,
        version: ProtocolVersion,
        keepBytes: Int
    ) -> Int {
        var count = 0
        // `kept` collects the searched bytes that must stay, and `end` is the end of the searched part.
        var kept = ByteBuffer()
        var end = head
        buffer.withUnsafeReadableBytes { bytes in
            let span = bytes.bytes
            var excess = bytes.count - keepBytes
            kept.writeBytes(UnsafeRawBufferPointer(rebasing: bytes[..<head]))
            while excess > 0, let frame = Self.next(span, end) {
                if Self.isDispensable(frame, span, version) {
                    excess -= frame.end - frame.start
                    count += 1
                } else {
                    kept.writeBytes(UnsafeRawBufferPointer(rebasing: bytes[frame.start..<frame.end]))
                }
                end = frame.end
            }
        }
        guard count > 0 else { return 0 }
        buffer.moveReaderIndex(forwardBy: end - kept.readableBytes)
        buffer.setBuffer(kept, at: buffer.readerIndex)
        return count
    }

    /// Releases the memory before the remaining bytes of a buffer.
    static func releaseMemory(_ buffer: inout ByteBuffer) {
        let moves = buffer.readerIndex > max(buffer.readableBytes, ProcessMemory.largeBlockBytes)
        if moves { buffer.discardReadBytes() }
        let (start, end) = (buffer.readerIndex, buffer.writerIndex)
        buffer.withVeryUnsafeMutableBytes { storage in
            ProcessMemory.release(UnsafeMutableRawBufferPointer(rebasing: storage[..<start]))
            if moves { ProcessMemory.release(UnsafeMutableRawBufferPointer(rebasing: storage[end...])) }
        }
    }

    /// Where the first packet at or after `offset` begins. The first packet of the buffer begins at `head`.
    static func packetStart(in buffer: ByteBuffer, head: Int, atOrAfter offset: Int) -> Int {
        let span = buffer.readableBytesSpan
        var at = head
        while at < offset, let frame = Self.next(span, at) { at = frame.end }
        return max(at, offset)
    }

    /// Where the last packet begins; 0 if the buffer holds only the rest of a packet. `offset` must be a packet's
    /// start.
    static func lastPacketStart(in buffer: ByteBuffer, from offset: Int) -> Int {
        let span = buffer.readableBytesSpan
        var (start, end) = (0, offset)
        while let frame = Self.next(span, end) { (start, end) = (frame.start, frame.end) }
        return start
    }

    private static func next(_ span: RawSpan, _ offset: Int) -> Frame? {
        do throws(ProtocolError) {
            return try FrameScanner.next(in: span, from: offset, maximumPacketSize: .max)
        } catch {
            preconditionFailure("an own packet cannot be read: \(error)")
        }
    }

    private static func isDispensable(_ frame: Frame, _ span: RawSpan, _ version: ProtocolVersion) -> Bool {
        guard frame.type == .publish, frame.firstByte & 0b110 == 0 else { return false }
        guard version == .v5 else { return true }
        do throws(ProtocolError) {
            let publish = try PublishView(frame: frame, in: span, version: version, from: .server)
            return publish.topicAlias == 0 || publish.topicStart == publish.topicEnd
        } catch {
            preconditionFailure("an own packet cannot be read: \(error)")
        }
    }
}
