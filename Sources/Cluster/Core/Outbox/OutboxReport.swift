import NIOCore

/// What a node tells its peers about its outbox.
package struct OutboxReport: Hashable, Sendable {
    package static let absentMax: Int = 512

    /// The node has a data directory.
    package var isDurable: Bool
    /// The node may still redirect messages, so sessions must keep their ledgers.
    package var hasMessages: Bool
    /// The members in the node's roster with which the node is not linked.
    package var absent: [RosterEntry]

    package init(isDurable: Bool, hasMessages: Bool, absent: [RosterEntry]) {
        self.isDurable = isDurable
        self.hasMessages = hasMessages
        self.absent = Array(absent.prefix(Self.absentMax))
    }

    func encode(into body: inout ByteBuffer) {
        body.writeInteger((self.isDurable ? 1 : 0) | (self.hasMessages ? 2 : 0), as: UInt8.self)
        body.writeLinkInteger(UInt64(self.absent.count))
        for entry in self.absent {
            body.writeInteger(UInt8(entry.node.name.utf8.count))
            body.writeString(entry.node.name)
            body.writeLinkInteger(entry.node.epoch)
            body.writeInteger(entry.state.rawValue)
        }
    }

    init(_ reader: inout BodyReader) throws(LinkError) {
        let flags: UInt8 = try reader.integer()
        let count: Int = try reader.count(bytesEach: 4)
        guard flags <= 3, count <= Self.absentMax else { throw LinkError(.malformed, "invalid outbox report") }
        self.init(isDurable: flags & 1 != 0, hasMessages: flags & 2 != 0, absent: [])
        for _ in 0..<count {
            let node = NodeID(name: try reader.name(), epoch: try reader.linkInteger())
            guard let state = RosterEntry.State(rawValue: try reader.integer()) else {
                throw LinkError(.malformed, "unknown member state in an outbox report")
            }
            self.absent.append(RosterEntry(node, state))
        }
    }
}
