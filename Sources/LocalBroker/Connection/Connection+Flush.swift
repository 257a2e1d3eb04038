import NIOCore

/// Writes what was collected for the client.
///
/// Bytes that the socket does not take stay in the connection, where they count as waiting. NIO gets only one piece at
/// a time, and tells when there is room again.
extension Connection {
    /// The size of such a piece: if the socket does not take all, and if a handler such as TLS is in between.
    private static let pieceBytes = 64 * 1024
    private static let pipelinePieceBytes = 256 * 1024

    /// How long messages for the console's page collect. A write for each would slow down other clients, and no eye is that
    /// quick.
    static let pace = TimeAmount.milliseconds(50)

    /// Whether the connection stays dirty for a moment. Answers to a page that is setting up are written at once.
    func putsOffFlush() -> Bool {
        let due = self.lastTaken + Self.pace
        guard self.listener.isPaced, self.shard.now < due, self.lastRead + Self.pace < self.shard.now,
            (1..<Self.flushThreshold).contains(self.backlog)
        else { return false }
        self.shard.eventLoop.assumeIsolated().scheduleTask(deadline: due) { self.shard.markDirty(self) }
        return true
    }

    func flush() {
        guard self.isWritable, let context = self.context, self.outbound.readableBytes > 0 else { return }
        var buffer = self.outbound
        self.outbound = ByteBuffer()
        if self.descriptor >= 0 {
            self.flushDirectly(&buffer, context)
        } else {
            self.flushThroughPipeline(&buffer, context)
        }
        self.shard.recycle(buffer)
    }

    private func flushDirectly(_ buffer: inout ByteBuffer, _ context: ChannelHandlerContext) {
        switch buffer.withUnsafeReadableBytes({ DirectSocket.send($0, to: self.descriptor) }) {
        case .failed:
            context.close(promise: nil)
        case .sent(let count) where count < buffer.readableBytes:
            self.hasUnsent = true
            self.traceSent(buffer, count)
            let piece = self.takePiece(from: count, bytes: Self.pieceBytes, of: &buffer)
            self.traceSent(piece, piece.readableBytes)
            if count > 0 { self.onTaken(count) }
            context.writeAndFlush(self.wrapOutboundOut(piece)).assumeIsolated().whenComplete { _ in
                self.hasUnsent = false
                self.onTaken(piece.readableBytes)
                self.onWritable()
            }
        case .sent(let count):
            self.traceSent(buffer, count)
            self.outboundHead = 0
            self.onTaken(count)
        }
    }

    private func flushThroughPipeline(_ buffer: inout ByteBuffer, _ context: ChannelHandlerContext) {
        guard buffer.readableBytes > Self.pipelinePieceBytes else {
            self.traceSent(buffer, buffer.readableBytes)
            self.outboundHead = 0
            self.onTaken(buffer.readableBytes)
            context.writeAndFlush(self.wrapOutboundOut(buffer), promise: nil)
            return
        }
        let piece = self.takePiece(from: 0, bytes: Self.pipelinePieceBytes, of: &buffer)
        self.traceSent(piece, piece.readableBytes)
        self.onTaken(piece.readableBytes)
        context.writeAndFlush(self.wrapOutboundOut(piece), promise: nil)
        // The pipeline might take more at once, but other connections come first.
        self.onWritable()
    }

    @inline(__always)
    private func traceSent(_ buffer: ByteBuffer, _ count: Int) {
        guard let trace = self.trace else { return }
        buffer.withUnsafeReadableBytes { self.goOn(trace, sent: UnsafeRawBufferPointer(rebasing: $0.prefix(count))) }
    }

    /// A buffer for outbound bytes. If the client does not keep up there will be more of them, so it gets a buffer that
    /// can grow without copies: else one message to a thousand such clients would copy a thousand buffers.
    func takeBuffer() -> ByteBuffer {
        self.isWritable
            ? self.shard.takeBuffer() : ByteBufferAllocator().buffer(capacity: ProcessMemory.largeBlockBytes)
    }

    /// Much has been collected. If the client keeps up, it is written to soon.
    func onLargeOutbound() {
        if self.isWritable {
            self.shard.markOverdue(self)
        } else {
            self.delivery.noteStuck()
            if self.outbound.storageCapacity < ProcessMemory.largeBlockBytes {
                self.outbound.reserveCapacity(ProcessMemory.largeBlockBytes)
            }
        }
    }

    /// Copies a piece out of a buffer. The bytes behind it stay, so that the buffer can go on growing in place.
    ///
    /// - Parameter start: bytes before the piece, which were sent already.
    private func takePiece(from start: Int, bytes: Int, of buffer: inout ByteBuffer) -> ByteBuffer {
        let end = min(start + bytes, buffer.readableBytes)
        let piece = buffer.withUnsafeReadableBytes { ByteBuffer(bytes: $0[start..<end]) }
        guard end < buffer.readableBytes else {
            self.outboundHead = 0
            return piece
        }
        self.outboundHead = PacketShedding.packetStart(in: buffer, head: self.outboundHead, atOrAfter: end) - end
        buffer.moveReaderIndex(forwardBy: end)
        if buffer.readerIndex > buffer.readableBytes { buffer.discardReadBytes() }
        self.outbound = buffer
        buffer = ByteBuffer()
        return piece
    }

    private func onTaken(_ count: Int) {
        self.shard.statistics.bytesSent &+= UInt64(count)
        self.bytesTaken &+= UInt64(count)
        self.lastTaken = self.shard.now
    }

    /// The socket takes bytes again, or the pipeline does.
    func onWritable() {
        guard self.isWritable, self.isOpen, !self.isDirty else { return }
        self.shard.markDirty(self)
    }

    /// Drops waiting QoS 0 messages, the oldest first, until `keepBytes` are left or no such message is.
    ///
    /// - Returns: how many were dropped.
    func shedOutbound(keepBytes: Int) -> Int {
        let count = PacketShedding.shed(
            &self.outbound,
            head: self.outboundHead,
            version: self.version,
            keepBytes: keepBytes
        )
        if count > 0 { PacketShedding.giveBack(&self.outbound) }
        return count
    }
}
