import NIOCore

/// One large read buffer for all connections of a shard.
///
/// Owned by the shard's event loop. A read of 64 KiB fetches hundreds of packets with one system call, but such a
/// buffer for every connection would take more memory than the rest of the connection. The loop reads one socket at a
/// time, so one buffer is enough: it is lent to the read and returned by the handler.
struct ReadBufferPool {
    static let plainCapacity = 64 * 1024
    /// The size of a read on a TLS connection. A TLS handler keeps its own buffer for the decrypted bytes, and a read
    /// of this size does not make that buffer grow.
    static let encryptedCapacity = 32 * 1024

    let capacity: Int
    private var spare: ByteBuffer?

    init(capacity: Int) {
        self.capacity = capacity
    }

    /// Returns the spare buffer, or a new buffer if the spare is in use.
    mutating func take(_ allocator: ByteBufferAllocator) -> ByteBuffer {
        if var buffer = self.spare.take() {
            buffer.clear()
            return buffer
        }
        return allocator.buffer(capacity: self.capacity)
    }

    /// Puts a buffer back. NIO still refers to it until the current read ends, so it is emptied only when taken again.
    mutating func checkIn(_ buffer: ByteBuffer) {
        guard buffer.storageCapacity == self.capacity else { return }
        self.spare = buffer
    }
}

/// Supplies the shard's read buffer to NIO's channels.
///
/// NIO keeps a channel's first buffer and reads into it again, unless there is another reference to it. The first
/// buffer is therefore small, and the connection holds it permanently. Every later read must then allocate, and gets
/// the shard's buffer. NIO checks for other references only if `nextBufferSize` returns a size.
struct SharedReadBufferAllocator: RecvByteBufferAllocator {
    /// Enough for most CONNECT packets. The remainder of a larger one arrives with the next read.
    static let firstCapacity = 128

    let pool: NIOLoopBoundBox<ReadBufferPool>
    private let capacity: Int
    private var isFirst = true

    init(pool: NIOLoopBoundBox<ReadBufferPool>) {
        self.pool = pool
        self.capacity = pool.value.capacity
    }

    mutating func record(actualReadBytes: Int) -> Bool {
        self.isFirst = false
        return false
    }

    func buffer(allocator: ByteBufferAllocator) -> ByteBuffer {
        self.isFirst ? allocator.buffer(capacity: Self.firstCapacity) : self.pool.value.take(allocator)
    }

    func nextBufferSize() -> Int? {
        self.isFirst ? Self.firstCapacity : self.capacity
    }
}
