import NIOCore

#if canImport(Glibc)
import Glibc
#endif

/// Applies the decisions of `AckBatching` to the socket.
extension Connection {
    /// Prepares the shard for a read. If this returns true, call `onPubAcksRead` after handling it.
    func beginRead(of buffer: ByteBuffer) -> Bool {
        let isPubAcks: Bool = self.unparsed.readableBytes == 0 && AckBatching.isShortRun(buffer.readableBytesSpan)
        if !isPubAcks { self.endAckBatching() }
        if self.ackBatching.isActive, self.trace == nil {
            // These PUBACKs leave nothing to store or report at the end of a tick. Any write starts its own tick.
            self.shard.updateClocksBetweenTicks()
        } else {
            self.shard.beginTick()
        }
        return isPubAcks
    }

    func onPubAcksRead() {
        guard self.isOpen else { return self.shard.beginTick() }
        guard !self.ackBatching.isActive, self.mayBatchAcks, self.ackBatching.onAcknowledged(now: self.shard.now)
        else { return }
        self.setLowWaterMark(AckBatching.lowWaterMark)
        self.shard.ackBatchingTimer.add(self)
    }

    /// Whether a short packet can be read late without consequences. A late PUBACK could cause a duplicate in a
    /// persistent session, a late DISCONNECT could cause a will, and a late PUBREC or PUBREL would delay a message.
    private var mayBatchAcks: Bool {
        guard self.descriptor >= 0, self.will == nil, let session = self.session else { return false }
        return session.state.expirySeconds == 0 && session.state.storedNumber == 0 && session.state.log.isEmpty
            && session.state.received.count == 0 && session.window >= AckBatching.minimumWindow
            && self.shard.limits.queuedBytesMax >= AckBatching.minimumQueueBytes
    }

    @inline(__always)
    func endAckBatching() {
        if self.ackBatching.reset() { self.resetLowWaterMark() }
    }

    @inline(never)
    private func resetLowWaterMark() {
        self.setLowWaterMark(1)
        guard self.isReading else { return }
        // Before Linux 4.18, epoll reports the bytes that are already waiting only after registering again.
        self.setReading(false)
        self.setReading(true)
    }

    /// Does nothing on other systems than Linux.
    private func setLowWaterMark(_ bytes: CInt) {
        #if canImport(Glibc)
        guard self.descriptor >= 0 else { return }
        var value: CInt = bytes
        // A socket that does not support the option continues to report every byte.
        _ = setsockopt(self.descriptor, SOL_SOCKET, SO_RCVLOWAT, &value, socklen_t(MemoryLayout<CInt>.size))
        #endif
    }
}
