package import NIOCore
import Protocol

/// Messages for one peer that their publishers' shard has already encoded for the link.
struct PeerRecords: Sendable {
    let peer: PeerSlot
    /// Records, each preceded by its length.
    var records: ByteBuffer = ByteBuffer()
    var count: Int = 0
    /// The number of QoS 1 and 2 records.
    var sequenced: UInt64 = 0
    /// The serial number of the last message that was added. A peer gets one copy, however many of its filters match.
    var lastPublish: UInt64 = 0
}

/// Encodes a shard's messages for peers, so that the link loop only has to append them to its outlets.
///
/// The records are posted in one mailbox message with the link shard's `CrossShardBuffer`, so no migration marker can
/// separate the two. The link shard handles the records first. To keep the order, once one message has to go through
/// the `CrossShardBuffer`, so do all further ones until the next post.
struct PeerEncoder {
    private var batches: [PeerRecords] = []
    /// Indices into `batches`, by peer slot.
    private var indices: [Int?] = []
    private var isBypassed: Bool = false

    /// - Returns: false if the message must go through the `CrossShardBuffer`. That applies to retained messages, wills
    ///   and messages for share groups, because their handling depends on state of the link loop.
    mutating func add(_ message: MessageView, qos: QoS, for receiver: CrossShardBuffer.Receiver, serial: UInt64) -> Bool
    {
        if receiver.kind != .peer || message.retain || message.groups.count > 0 || message.id.isWill {
            self.isBypassed = true
        }
        guard !self.isBypassed else { return false }
        let index: Int = self.index(of: receiver.slot)
        guard self.batches[index].lastPublish != serial else { return true }
        self.batches[index].lastPublish = serial
        self.batches[index].count += 1
        if qos != .atMostOnce { self.batches[index].sequenced += 1 }
        MessageRecord.appendWithLength(message, qos: qos, to: &self.batches[index].records)
        return true
    }

    mutating func take() -> [PeerRecords] {
        for batch in self.batches { self.indices[Int(batch.peer)] = nil }
        self.isBypassed = false
        return exchange(&self.batches, with: [])
    }

    private mutating func index(of peer: PeerSlot) -> Int {
        while self.indices.count <= Int(peer) { self.indices.append(nil) }
        if let index = self.indices[Int(peer)] { return index }
        self.indices[Int(peer)] = self.batches.count
        self.batches.append(PeerRecords(peer: peer))
        return self.batches.count - 1
    }
}

extension Delivery {
    /// Appends another shard's records to the peer's outlet. Runs on the link loop.
    func forward(_ batch: PeerRecords) {
        guard let outlet = self.outlets[Int(batch.peer)] else { return }
        var batch: PeerRecords = batch
        if outlet.isDiverted, batch.sequenced > 0 {
            outlet.backing?.storeDiverted(batch.records)
            (batch.records, batch.count) = OutboxRecords.select(batch.records) { $0.qos == .atMostOnce }
            batch.sequenced = 0
        }
        if outlet.isAbsent { (batch.records, batch.count) = OutboxRecords.sequenced(batch.records) }
        guard batch.count > 0 else { return }
        outlet.pending.appendOrAdopt(batch.records)
        outlet.pendingCount += batch.count
        outlet.appended &+= batch.sequenced
        if !outlet.isDirty { self.shard.markDirty(outlet) }
    }
}

extension ByteBuffer {
    /// Appends the bytes. If this buffer has no readable bytes, it shares their storage instead of copying them.
    package mutating func appendOrAdopt(_ bytes: ByteBuffer) {
        if self.readableBytes == 0 { self = bytes } else { self.writeImmutableBuffer(bytes) }
    }
}
