import NIOCore

/// The buffers that the connections of a shard borrow. Owned by the shard's event loop.
final class BufferPool {
    /// Needs no exclusivity check, because no other code runs while it is being changed.
    @exclusivity(unchecked) private var spare: [ByteBuffer] = []
    private let plainReads: NIOLoopBoundBox<ReadBufferPool>
    private let encryptedReads: NIOLoopBoundBox<ReadBufferPool>
    private var unmasked = ByteBuffer()
    private var topic = ByteBuffer()
    private var mountedTopic = ByteBuffer()
    private var properties = ByteBuffer()

    init(eventLoop: any EventLoop) {
        self.plainReads = NIOLoopBoundBox(ReadBufferPool(capacity: ReadBufferPool.plainCapacity), eventLoop: eventLoop)
        self.encryptedReads = NIOLoopBoundBox(
            ReadBufferPool(capacity: ReadBufferPool.encryptedCapacity),
            eventLoop: eventLoop
        )
    }

    /// An empty buffer for outbound bytes.
    func take() -> ByteBuffer {
        guard var buffer = self.spare.popLast() else { return ByteBufferAllocator().buffer(capacity: 1024) }
        buffer.clear()
        return buffer
    }

    func recycle(_ buffer: ByteBuffer) {
        guard self.spare.count < 64, buffer.storageCapacity <= 256 * 1024 else { return }
        self.spare.append(buffer)
    }

    /// Makes a new channel read into the loop's one large buffer.
    func makeReadAllocator(isEncrypted: Bool) -> SharedReadBufferAllocator {
        SharedReadBufferAllocator(pool: isEncrypted ? self.encryptedReads : self.plainReads)
    }

    func recycle(read buffer: ByteBuffer, isEncrypted: Bool) {
        if isEncrypted { self.encryptedReads.value.checkIn(buffer) } else { self.plainReads.value.checkIn(buffer) }
    }

    /// Lends an empty buffer for the payloads of one WebSocket read.
    func withUnmasked<Result>(_ body: (inout ByteBuffer) -> Result) -> Result {
        var buffer: ByteBuffer = exchange(&self.unmasked, with: ByteBuffer())
        defer { self.unmasked = buffer }
        buffer.clear()
        return body(&buffer)
    }

    // The following methods rewrite a part of the PUBLISH that is being handled. Each pointer stays valid until the
    // next PUBLISH is read, because only the same method changes its buffer.

    func topic(ofAlias topic: [UInt8]) -> UnsafeRawBufferPointer {
        Self.rewrite(&self.topic) { $0.writeBytes(topic) }
    }

    func topic(_ topic: UnsafeRawBufferPointer, below mountPoint: MountPoint) -> UnsafeRawBufferPointer {
        Self.rewrite(&self.mountedTopic) {
            $0.writeBytes(mountPoint.bytes)
            $0.writeBytes(topic)
        }
    }

    func properties(_ write: (inout ByteBuffer) -> Void) -> UnsafeRawBufferPointer {
        Self.rewrite(&self.properties, write)
    }

    private static func rewrite(
        _ buffer: inout ByteBuffer,
        _ write: (inout ByteBuffer) -> Void
    ) -> UnsafeRawBufferPointer {
        buffer.clear()
        write(&buffer)
        return buffer.withUnsafeReadableBytes { $0 }
    }
}

@available(*, unavailable)
extension BufferPool: Sendable {}
