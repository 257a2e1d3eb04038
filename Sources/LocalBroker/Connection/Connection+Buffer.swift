import NIOCore
import Protocol

/// Collects the bytes to send to the client.
extension Connection {
    /// Appends bytes to the send buffer, which is written at the end of the tick.
    ///
    /// This does not write, because a failed write closes the connection, which may publish a will in the middle of the
    /// current publish. A large buffer is written right after that publish.
    @inline(__always)
    func append(_ body: (inout ByteBuffer) -> Void) {
        self.outbound.append(from: self.shard.buffers, body)
        self.shard.statistics.packetsSent &+= 1
        if !self.isDirty { self.shard.markDirty(self) }
        if self.outbound.count >= Self.flushThreshold { self.onLargeOutbound() }
    }

    /// Adds a packet unless it is larger than the client accepts. [MQTT-3.1.2-24]
    func appendIfTaken(_ body: (inout ByteBuffer) -> Void) -> Bool {
        let before: Int = self.outbound.count
        self.append(body)
        guard self.outbound.count - before > self.maximumPacketSize else { return true }
        self.outbound.removeLast(self.outbound.count - before)
        self.shard.statistics.packetsSent &-= 1
        return false
    }

    /// Encodes a packet of the broker's own, which must be valid.
    func encode(_ packet: Packet, into buffer: inout ByteBuffer) {
        do throws(ProtocolError) {
            try packet.encode(into: &buffer, version: self.version)
        } catch {
            preconditionFailure("an own packet cannot be encoded: \(error)")
        }
    }

    /// Whether queued messages may be moved into the connection: the socket is writable, and the send buffer is small.
    var isTaking: Bool {
        self.isWritable && self.outbound.count < Self.flushThreshold && self.core.phase == .connected
            && !self.isParked
    }

    /// How many more bytes `SendPacer` allows. It is negative after a message that exceeded them.
    @inline(__always)
    var linkRoom: Int { Int(truncatingIfNeeded: self.pacer.limit &- self.progress.bytes) &- self.outbound.count }

    /// Whether the network keeps up, so that another message would not delay replies. If not, `pump` is called later.
    @inline(__always)
    func linkHasRoom(for session: Session) -> Bool { self.linkRoom > 0 || self.reviewLink(for: session) }

    @inline(never)
    private func reviewLink(for session: Session) -> Bool {
        if self.pacer.isOutdated || self.timer.lastReceived > self.pacer.lastMeasurement {
            let undelivered = self.undeliveredBytes
            self.pacer.onMeasured(written: self.progress.bytes, undelivered: undelivered, now: self.shard.now)
            if self.linkRoom > 0 { return true }
        }
        // A late reply is better than a dropped message.
        if self.shard.limits.memoryLevel > 0 || session.state.log.waitingCount >= self.shard.countMax(of: session) {
            return true
        }
        // The flush of a dirty connection calls `pump` anyway.
        guard !self.isDirty, let pause = self.pacer.beginPause() else { return false }
        self.shard.eventLoop.assumeIsolated().scheduleTask(in: pause) { [weak self] in
            self?.pacer.endPause()
            self?.onWritable()
        }
        return false
    }

    /// Bytes that wait for the end of the tick or for the socket.
    var backlog: Int { self.outbound.count }
}
