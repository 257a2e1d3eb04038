import NIOCore
import Support

/// Writes the send buffer to the socket. NIO gets only one piece at a time, and reports when there is room again.
extension Connection {
    /// The size of the piece that NIO gets after a partial direct write. With a handler such as TLS in the pipeline,
    /// `pipelinePieceBytes` applies instead.
    private static let pieceBytes = 64 * 1024
    private static let pipelinePieceBytes = 256 * 1024

    /// How many bytes of `SendParts` are written before other connections get their turn.
    private static let sharedTurnBytes: Int = 256 * 1024
    /// The pieces of `SendParts` that NIO gets. They are copies that each slow client holds, so they are small. With
    /// TLS, a piece fits the buffer that the handler keeps anyway.
    private static let sharedPieceBytes: Int = 2048
    private static let sharedPipelinePieceBytes: Int = 16_000
    private static let pollMillisecondsMax: UInt16 = 500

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

    func flush(sharedBytesMax: Int = Connection.sharedTurnBytes) {
        guard self.isWritable, let context = self.context, self.outbound.count > 0 else { return }
        if self.outbound.parts != nil {
            self.flushParts(bytesMax: sharedBytesMax, context)
            guard self.isWritable, self.outbound.count > 0 else { return }
            guard self.outbound.parts == nil else { return self.onWritable() }
        }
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
            if count > 0 { self.onTaken(count) }
            self.write(piece: piece, context)
        case .sent(let count):
            self.traceSent(buffer, count)
            self.outbound.onFullyWritten()
            self.onTaken(count)
        }
    }

    /// Gives NIO a piece, and writes nothing else until the socket has taken it.
    private func write(piece: ByteBuffer, _ context: ChannelHandlerContext) {
        let count: Int = piece.readableBytes
        self.outbound.pieceCount = count
        self.traceSent(piece, count)
        context.writeAndFlush(self.wrapOutboundOut(piece)).assumeIsolated().whenComplete { _ in
            self.outbound.pieceCount = 0
            self.onTaken(count)
            self.onWritable()
        }
    }

    /// Writes shared payloads. Without one of the `SocketGrants`, the kernel gets little more than it can send at once.
    @inline(never)
    private func flushParts(bytesMax: Int, _ context: ChannelHandlerContext) {
        let isLimited: Bool = !self.shard.socketGrants.request(for: self.id) { [shard] in
            shard.connections[$0].map { $0.backlog == 0 && $0.linkState?.undelivered ?? 0 == 0 } ?? true
        }
        if exchange(&self.outbound.hasLowUnsentLimit, with: isLimited) != isLimited,
            let socket: CInt = Self.descriptor(of: context)
        {
            DirectSocket.setUnsentLimit(of: socket, isLow: isLimited)
        }
        let start: UInt64 = self.progress.bytes
        while let parts: SendParts = self.outbound.parts, self.isWritable, self.progress.bytes - start < bytesMax {
            let isDirect: Bool = self.descriptor >= 0
            if isDirect, self.writeDirectly(parts, context) { continue }
            if !isDirect, isLimited, bytesMax != .max, self.waitsForSocket(context) { return }
            let piece = parts.takePiece(bytesMax: isDirect ? Self.sharedPieceBytes : Self.sharedPipelinePieceBytes)
            self.outbound.releaseEmptyParts()
            self.write(piece: piece, context)
        }
    }

    /// Applies the limit on unsent bytes to a socket that NIO writes to. The kernel would let such writes fill a segment
    /// of 64 KiB beyond the limit, and NIO waits for a socket only after it has refused bytes, so the socket is polled.
    private func waitsForSocket(_ context: ChannelHandlerContext) -> Bool {
        let pause: UInt16 = self.outbound.pollMilliseconds
        guard let socket: CInt = Self.descriptor(of: context), !DirectSocket.isWritable(socket) else {
            self.outbound.pollMilliseconds = max(1, pause / 4)
            return false
        }
        (self.outbound.awaitsSocket, self.outbound.pollMilliseconds) = (true, min(pause * 2, Self.pollMillisecondsMax))
        self.shard.eventLoop.assumeIsolated().scheduleTask(in: .milliseconds(Int64(pause))) { [weak self] in
            self?.outbound.awaitsSocket = false
            self?.onWritable()
        }
        return true
    }

    /// - Returns: false if bytes are left that the socket has no room for.
    private func writeDirectly(_ parts: SendParts, _ context: ChannelHandlerContext) -> Bool {
        var room: Int = self.outbound.hasLowUnsentLimit ? DirectSocket.sharedUnsentBytesMax : Self.sharedTurnBytes
        if room < min(parts.count, Self.sharedTurnBytes) {
            room += TCPStatus(of: context.channel)?.sendableBytes ?? Self.sharedTurnBytes
        }
        var offered: Int = 0
        let outcome: DirectSocket.Outcome = parts.withFirst(min(room, Self.sharedTurnBytes)) { pieces in
            offered = pieces.reduce(0) { $0 + $1.count }
            let outcome: DirectSocket.Outcome = DirectSocket.send(pieces, to: self.descriptor)
            if case .sent(let count) = outcome { self.traceSent(pieces, count) }
            return outcome
        }
        guard case .sent(let count) = outcome else {
            self.outbound.removeAll()
            context.close(promise: nil)
            return true
        }
        parts.removeFirst(count)
        self.outbound.releaseEmptyParts()
        if count > 0 { self.onTaken(count) }
        return count == offered
    }

    private func flushThroughPipeline(_ buffer: inout ByteBuffer, _ context: ChannelHandlerContext) {
        guard buffer.readableBytes > Self.pipelinePieceBytes else {
            self.traceSent(buffer, buffer.readableBytes)
            self.onTaken(buffer.readableBytes)
            if self.listener.tls != nil, self.compression == nil { self.writeAllButLastPacket(of: &buffer, context) }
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

    private func traceSent(_ pieces: [UnsafeRawBufferPointer], _ count: Int) {
        var remaining: Int = count
        for piece in pieces where remaining > 0 {
            guard let trace = self.trace else { return }
            self.continueTrace(trace, sent: UnsafeRawBufferPointer(rebasing: piece.prefix(remaining)))
            remaining -= piece.count
        }
    }

    /// Handles a send buffer that has grown large. If the client keeps up, it is flushed after the current publish.
    func onLargeOutbound() {
        if self.isWritable {
            self.shard.flushes.addOverdue(self, mayWait: self.outbound.parts != nil)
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
        guard self.outbound.parts != nil else { return self.shard.markDirty(self) }
        self.shard.flushes.addLate(self)
        self.shard.beginTick()
    }
}
