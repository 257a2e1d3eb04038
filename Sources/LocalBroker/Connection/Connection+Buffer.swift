import NIOCore
import Protocol

/// The bytes that are collected for the client.
extension Connection {
    /// Adds bytes to what the client is sent at the end of the tick.
    ///
    /// Does not write: that can fail and close the connection, which may publish a will in the middle of the current
    /// publish. If much has been collected, it is written right after that publish.
    @inline(__always)
    func append(_ body: (inout ByteBuffer) -> Void) {
        if self.outbound.storageCapacity == 0 { self.outbound = self.takeBuffer() }
        body(&self.outbound)
        self.shard.statistics.packetsSent &+= 1
        if !self.isDirty { self.shard.markDirty(self) }
        if self.outbound.readableBytes >= Self.flushThreshold { self.onLargeOutbound() }
    }

    /// Adds a packet unless it is larger than the client accepts. [MQTT-3.1.2-24]
    func appendIfTaken(_ body: (inout ByteBuffer) -> Void) -> Bool {
        let start = self.outbound.writerIndex
        self.append(body)
        guard self.outbound.writerIndex - start > self.maximumPacketSize else { return true }
        self.outbound.moveWriterIndex(to: start)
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

    /// Whether queued messages may be moved into the connection: the socket takes more, and not too much is waiting
    /// here.
    var isTaking: Bool {
        self.isWritable && self.outbound.readableBytes < Self.flushThreshold && self.core.phase == .connected
            && !self.isParked
    }

    /// Bytes that wait for the end of the tick or for the socket.
    var backlog: Int { self.outbound.readableBytes }
}
