import NIOCore

/// Writes the send buffer to the socket. NIO gets only one piece at a time, and reports when there is room again.
extension Connection {
    /// The size of the piece that NIO gets after a partial direct write. With a handler such as TLS in the pipeline,
    /// `pipelinePieceBytes` applies instead.
    private static let pieceBytes = 64 * 1024
    private static let pipelinePieceBytes = 256 * 1024

    /// How long messages for the web console are collected before they are written. A write per message would slow down
    /// other clients, and the delay is not noticeable.
    static let pace = TimeAmount.milliseconds(50)

    func flushAtEndOfTick() {
        if self.descriptor < 0, self.defersFlush() { return }
        self.isDirty = false
        self.flush()
        self.pump()
    }

    /// Postpones the flush of a web console's connection, and returns whether it did. Responses to a console that has
    /// just sent a packet are written at once.
    private func defersFlush() -> Bool {
        let due = self.progress.lastTaken + Self.pace
        guard self.listener.isPaced, self.shard.now < due, self.timer.lastPacket + Self.pace < self.shard.now,
            (1..<Self.flushThreshold).contains(self.backlog)
        else { return false }
        self.shard.eventLoop.assumeIsolated().scheduleTask(deadline: due) { self.shard.markDirty(self) }
        return true
    }

    func flush() {
        guard self.isWritable, let context = self.context, self.outbound.count > 0 else { return }
        var buffer: ByteBuffer = self.outbound.take()
        if self.descriptor >= 0 {
            self.flushDirectly(&buffer, context)
        } else {
            self.flushThroughPipeline(&buffer, context)
        }
        self.shard.buffers.recycle(buffer)
    }

    private func flushDirectly(_ buffer: inout ByteBuffer, _ context: ChannelHandlerContext) {
        switch buffer.withUnsafeReadableBytes({ DirectSocket.send($0, to: self.descriptor) }) {
        case .failed:
            context.close(promise: nil)
        case .sent(let count) where count < buffer.readableBytes:
            self.traceSent(buffer, count)
            let piece = self.outbound.keepRest(of: &buffer, afterPiece: count..<count + Self.pieceBytes)
            self.outbound.pieceCount = piece.readableBytes
            self.traceSent(piece, piece.readableBytes)
            if count > 0 { self.onTaken(count) }
            context.writeAndFlush(self.wrapOutboundOut(piece)).assumeIsolated().whenComplete { _ in
                self.outbound.pieceCount = 0
                self.onTaken(piece.readableBytes)
                self.onWritable()
            }
        case .sent(let count):
            self.traceSent(buffer, count)
            self.outbound.onFullyWritten()
            self.onTaken(count)
        }
    }

    private func flushThroughPipeline(_ buffer: inout ByteBuffer, _ context: ChannelHandlerContext) {
        guard buffer.readableBytes > Self.pipelinePieceBytes else {
            self.traceSent(buffer, buffer.readableBytes)
            self.onTaken(buffer.readableBytes)
            if self.listener.tls != nil { self.writeAllButLastPacket(of: &buffer, context) }
            self.outbound.onFullyWritten()
            context.writeAndFlush(self.wrapOutboundOut(buffer), promise: nil)
            return
        }
        let piece = self.outbound.keepRest(of: &buffer, afterPiece: 0..<Self.pipelinePieceBytes)
        self.traceSent(piece, piece.readableBytes)
        self.onTaken(piece.readableBytes)
        context.writeAndFlush(self.wrapOutboundOut(piece), promise: nil)
        // The pipeline might accept more at once, but other connections come first.
        self.onWritable()
    }

    /// Writes all packets but the last, so that the last gets its own TLS record. That record keeps the client's socket
    /// readable until the client has handled the other packets. Home Assistant reads one packet per readable event, and
    /// overlooks bytes that are already decrypted.
    private func writeAllButLastPacket(of buffer: inout ByteBuffer, _ context: ChannelHandlerContext) {
        let length = PacketShedding.lastPacketStart(in: buffer, from: self.outbound.recentStart)
        guard length > 0, let packets = buffer.readSlice(length: length) else { return }
        context.write(self.wrapOutboundOut(packets), promise: nil)
    }

    @inline(__always)
    private func traceSent(_ buffer: ByteBuffer, _ count: Int) {
        guard let trace = self.trace else { return }
        buffer.withUnsafeReadableBytes {
            self.continueTrace(trace, sent: UnsafeRawBufferPointer(rebasing: $0.prefix(count)))
        }
    }

    /// Handles a send buffer that has grown large. If the client keeps up, it is flushed after the current publish.
    func onLargeOutbound() {
        if self.isWritable {
            self.shard.flushes.addOverdue(self)
        } else {
            self.delivery.noteStuck()
            self.outbound.prepareToGrow()
        }
    }

    private func onTaken(_ count: Int) {
        self.shard.statistics.bytesSent &+= UInt64(count)
        self.progress.onTaken(bytes: count, now: self.shard.now)
        self.pacer.onWritten()
    }

    /// The socket or the pipeline has become writable again.
    func onWritable() {
        guard self.isWritable, self.isOpen, !self.isDirty else { return }
        self.shard.markDirty(self)
    }
}
