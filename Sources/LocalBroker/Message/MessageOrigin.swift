import NIOCore

/// Tells a QoS 2 message from all others in the cluster.
///
/// A publisher's node adds it for the nodes that get the message. If that node dies before it has answered, the publisher
/// sends the message again to another one, and by the origin each node knows whether it has had it.
package struct MessageOrigin: Hashable, Sendable {
    /// The message was sent before, to a node that died.
    package struct Earlier: Hashable, Sendable {
        /// The boot epoch of the dead node.
        package var node: UInt64
        /// That node had stored so much when the message came, or more. Otherwise it was another message with this packet
        /// identifier.
        package var batch: UInt64
        /// The copy of the dead node's storage has the message, and so have the sessions in it.
        package var isCopied: Bool
        /// Since when the node that reads this has the message, by `TakenMessages`; 0 if it has not. Each node finds out
        /// for itself.
        package var takenAs: UInt64 = 0

        package init(node: UInt64, batch: UInt64, isCopied: Bool) {
            self.node = node
            self.batch = batch
            self.isCopied = isCopied
        }
    }

    /// The boot epoch of the publisher's node.
    package var node: UInt64
    /// A hash of the publisher's client identifier.
    package var publisher: UInt64
    package var packetID: UInt16
    /// The last batch of the node's storage before the message came; 0 if the node has no copies, so that nobody will know
    /// the message again.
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

    /// Whether a message with this origin was sent before.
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
        buffer.writeInteger(earlier.isCopied ? 1 : 0 as UInt8)
    }

    /// Nil if there are too few bytes. Later releases may add some.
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
        var earlier = Earlier(node: integer(26), batch: integer(34), isCopied: bytes[50] & 1 != 0)
        earlier.takenAs = integer(42)
        self.earlier = earlier
    }
}
