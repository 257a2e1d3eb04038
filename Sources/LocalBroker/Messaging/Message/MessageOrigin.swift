import NIOCore

/// Identifies a QoS 2 message throughout the cluster, so that its retransmission can be recognized.
///
/// The publisher's node adds the origin to the message. If that node fails before it has sent PUBREC, the publisher
/// retransmits the message to another node. Each node can then tell from the origin whether it has already received the
/// message.
package struct MessageOrigin: Hashable, Sendable {
    /// Describes the original of a retransmitted message, which was sent to a node that has failed.
    package struct Earlier: Hashable, Sendable {
        /// The boot epoch of the failed node.
        package var node: UInt64
        /// A lower bound for the original's `MessageOrigin.batch`. A message with a lower batch was a different message
        /// with the same packet identifier.
        package var batch: UInt64
        /// The failed node's replica has the message, and so do the sessions in that replica.
        package var isReplicated: Bool
        /// The original message's number in the local node's `TakenMessages`; 0 if the original never arrived here.
        /// Each node sets this field for itself.
        package var takenAs: UInt64 = 0

        package init(node: UInt64, batch: UInt64, isReplicated: Bool) {
            self.node = node
            self.batch = batch
            self.isReplicated = isReplicated
        }
    }

    /// The boot epoch of the publisher's node.
    package var node: UInt64
    /// A hash of the publisher's client identifier.
    package var publisher: UInt64
    package var packetID: UInt16
    /// The node's last replication batch before the message arrived; 0 if the node has no replicas, in which case a
    /// retransmission cannot be recognized.
    package var batch: UInt64
    package var earlier: Earlier?

    package init(node: UInt64, publisher: UInt64, packetID: UInt16, batch: UInt64, earlier: Earlier? = nil) {
        self.node = node
        self.publisher = publisher
        self.packetID = packetID
        self.batch = batch
        self.earlier = earlier
    }

    static let size = 26
    static let sizeWithEarlier = 51

    /// Whether a message with this origin is a retransmission.
    static func hasEarlier(_ bytes: UnsafeRawBufferPointer) -> Bool {
        bytes.count >= Self.sizeWithEarlier && RetainedPublisher.split(bytes).rest.count >= Self.sizeWithEarlier
    }

    func write(to buffer: inout ByteBuffer) {
        buffer.writeInteger(self.node)
        buffer.writeInteger(self.publisher)
        buffer.writeInteger(self.batch)
        buffer.writeInteger(self.packetID)
        guard let earlier else { return }
        buffer.writeInteger(earlier.node)
        buffer.writeInteger(earlier.batch)
        buffer.writeInteger(earlier.takenAs)
        buffer.writeInteger(earlier.isReplicated ? 1 : 0 as UInt8)
    }

    /// Decodes an origin; nil if there are too few bytes. Extra bytes are ignored, so later releases can add fields.
    package init?(_ bytes: UnsafeRawBufferPointer) {
        let bytes = RetainedPublisher.split(bytes).rest
        guard bytes.count >= Self.size else { return nil }
        func integer(_ offset: Int) -> UInt64 {
            UInt64(bigEndian: bytes.loadUnaligned(fromByteOffset: offset, as: UInt64.self))
        }
        self.init(
            node: integer(0),
            publisher: integer(8),
            packetID: UInt16(bigEndian: bytes.loadUnaligned(fromByteOffset: 24, as: UInt16.self)),
            batch: integer(16)
        )
        guard Self.hasEarlier(bytes) else { return }
        var earlier = Earlier(node: integer(26), batch: integer(34), isReplicated: bytes[50] & 1 != 0)
        earlier.takenAs = integer(42)
        self.earlier = earlier
    }
}
