import NIOCore
import Protocol

/// The bytes that were read from a client and not handled yet: an incomplete packet, or packets that must wait. All
/// other packets are parsed in the shard's read buffer.
struct ReceiveBuffer {
    /// The largest packet accepted at present, in bytes.
    var packetSizeMax: Int
    /// Packets wait here, because the client's messages cannot be accepted now.
    var isStalled: Bool = false
    var backoff = StallBackoff()
    var floor = PublisherFloor()
    /// Nil unless the first buffered packet is large, and has asked for memory.
    var upload: Upload?
    private(set) var unparsed = ByteBuffer()
    /// The first buffer that NIO reads into. While it is held here, NIO asks for the shard's buffer instead: see
    /// `ReadBufferPool`.
    private var firstBuffer: ByteBuffer?
    private(set) var isReading: Bool = true

    init(packetSizeMax: Int) {
        self.packetSizeMax = packetSizeMax
    }

    var count: Int { self.unparsed.readableBytes }

    var isWaitingForMemory: Bool { self.upload?.isWaiting == true }

    /// The full size of the first packet; nil if it is complete or malformed.
    var incompletePacketSize: Int? {
        let limit = self.packetSizeMax
        let missing = try? FrameScanner.missingBytes(in: self.unparsed.readableBytesSpan, maximumPacketSize: limit)
        guard let missing, missing > 0 else { return nil }
        return self.count + missing
    }

    var hasPublish: Bool {
        // The span does not outlive the closure.
        self.unparsed.withUnsafeReadableBytes { (bytes: UnsafeRawBufferPointer) -> Bool in
            var start: Int = 0
            let limit: Int = self.packetSizeMax
            // Nothing after a malformed packet would be handled.
            while let frame: Frame = try? FrameScanner.next(in: bytes.bytes, from: start, maximumPacketSize: limit) {
                if frame.firstByte >> 4 == PacketType.publish.rawValue { return true }
                start = frame.end
            }
            return false
        }
    }

    mutating func onRead(into buffer: ByteBuffer) {
        if self.firstBuffer == nil { self.firstBuffer = buffer }
    }

    /// Returns whether the channel's `autoRead` option must be set, which is expensive.
    mutating func setReading(_ isReading: Bool) -> Bool { exchange(&self.isReading, with: isReading) != isReading }

    /// Copies the bytes.
    mutating func append(_ bytes: Slice<UnsafeRawBufferPointer>) {
        self.unparsed.writeBytes(UnsafeRawBufferPointer(rebasing: bytes))
    }

    mutating func append(_ buffer: ByteBuffer) { self.unparsed.writeImmutableBuffer(buffer) }

    mutating func take() -> ByteBuffer { exchange(&self.unparsed, with: ByteBuffer()) }

    /// Puts back the bytes that `take` returned. Nothing may have been appended since.
    mutating func restore(_ buffer: ByteBuffer) { self.unparsed = buffer }

    /// Completes the buffered packet, taking only as many of `bytes` as it needs.
    ///
    /// - Returns: how many of `bytes` were used; nil if all were, and the packet is still incomplete.
    mutating func completePacket(with bytes: UnsafeRawBufferPointer) throws(ProtocolError) -> Int? {
        var used: Int = 0
        while true {
            let limit: Int = self.packetSizeMax
            let missing: Int = try FrameScanner.missingBytes(
                in: self.unparsed.readableBytesSpan,
                maximumPacketSize: limit
            )
            if missing == 0 { return used }
            let count: Int = min(missing, bytes.count - used)
            guard count > 0 else { return nil }
            self.append(bytes[used..<(used + count)])
            used += count
        }
    }
}
