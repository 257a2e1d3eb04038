import NIOCore
import Protocol

/// Collects the bytes to send to the client.
extension Connection {
    /// Appends bytes to the send buffer, which is written at the end of the tick.
    ///
    /// This method never writes to the socket, because a failed write closes the connection, which may publish a will
    /// in the middle of the current publish. A large buffer is written right after the current publish.
    @inline(__always)
    func append(_ body: (inout ByteBuffer) -> Void) {
        self.outbound.append(from: self.shard.buffers, body)
        self.onAppended()
    }

    /// Appends a PUBLISH, which must not be larger than MQTT allows. A large payload is not copied.
    @inline(__always)
    func append(_ message: MessageView, _ header: PublishHeader) {
        guard message.bodyCount >= SharedPayload.bytesMin, self.outbound.appendShared(message, header) else {
            return self.append { header.encode(message, into: &$0) }
        }
        self.onAppended()
    }

    @inline(__always)
    private func onAppended() {
        self.shard.statistics.packetsSent &+= 1
        if !self.isDirty { self.shard.markDirty(self) }
        if self.outbound.count >= Self.flushThreshold { self.onLargeOutbound() }
    }

    /// Adds a packet unless it is larger than the client accepts. [MQTT-3.1.2-24]
    func appendIfAccepted(_ body: (inout ByteBuffer) -> Void) -> Bool {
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
    var acceptsMessages: Bool {
        self.isWritable && self.outbound.count < Self.flushThreshold && self.core.phase == .connected
            && !self.isParked
    }

    /// Whether the next queued message may be moved into the connection. If not, `pump` is called later.
    @inline(__always)
    func acceptsNextMessage(of session: Session) -> Bool {
        self.acceptsMessages ? self.linkHasRoom(for: session) : self.acceptsAfterUnpaced()
    }

    /// Whether the network keeps up, so that another message would not delay replies. If not, `pump` is called later.
    @inline(__always)
    func linkHasRoom(for session: Session) -> Bool { self.pacer.room > 0 || self.reviewLink(for: session) }

    @inline(never)
    private func reviewLink(for session: Session) -> Bool {
        self.measureLink()
        if self.pacer.room > 0 { return true }
        // Stop pacing if the queue may drop messages, because a delayed reply is better than a dropped message.
        if self.shard.limits.memoryLevel > 0
            || session.state.queue.waitingCount >= self.shard.queueLimits.countMax(of: session)
        {
            return true
        }
        self.pauseForLink()
        return false
    }

    /// Whether a queued message may be appended although the socket is full. QoS 0 messages are appended regardless, so
    /// the send buffer may never empty. To keep queued messages from starving, they are allowed up to half of the
    /// undelivered bytes.
    @inline(never)
    private func acceptsAfterUnpaced() -> Bool {
        guard self.core.phase == .connected, !self.isParked, !self.isBridgeLink,
            self.backlog < self.shard.limits.queuedBytesMax
        else { return false }
        self.measureLink()
        guard self.pacer.isMostlyUnpaced(written: self.progress.bytes, buffered: self.backlog) else { return false }
        if self.pacer.room > 0 { return true }
        self.pauseForLink()
        return false
    }

    /// Updates the pacer, unless nothing has happened since its last measurement.
    func measureLink() {
        guard self.pacer.isOutdated || self.timer.lastReceived > self.pacer.lastMeasurement else { return }
        let link = self.linkState
        self.pacer.onMeasured(written: self.progress.bytes, buffered: self.backlog, link: link, now: self.shard.now)
    }

    private func pauseForLink() {
        // A connection that will be flushed in this tick needs no timer, because the flush calls `pump`.
        guard !self.isDirty, let pause = self.pacer.beginPause() else { return }
        self.shard.eventLoop.assumeIsolated().scheduleTask(in: pause) { [weak self] in
            self?.pacer.endPause()
            self?.onWritable()
        }
    }

    /// Counts the bytes that `body` appends against the pacer's window.
    @inline(__always)
    func paced<Result>(_ body: () -> Result) -> Result {
        let before = self.backlog
        // The backlog can shrink, because a full buffer may drop older messages.
        defer { self.pacer.onPaced(bytes: max(0, self.backlog &- before)) }
        return body()
    }

    /// Bytes that wait for the end of the tick or for the socket.
    var backlog: Int { self.outbound.count }
}
