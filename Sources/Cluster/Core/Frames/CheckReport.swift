import NIOCore

/// A node's report on all state that it shares with other nodes, for comparison across the cluster.
///
/// A report on many peers is sent in parts. Each part has some of the peers, and repeats all other fields.
package struct CheckReport: Hashable, Sendable {
    /// The reporting node's view of one peer.
    package struct Peer: Hashable, Sendable {
        package var name: String
        package var epoch: UInt64
        /// Whether the link to the peer is open, and whether the link from the peer is.
        package var isOutgoingUp: Bool
        package var isIncomingUp: Bool
        /// Why the link to the peer is down; empty if it is open or the reason is unknown.
        package var reason: String
        /// The replica of the peer's table.
        package var table: TableState

        package init(
            name: String,
            epoch: UInt64,
            isOutgoingUp: Bool = true,
            isIncomingUp: Bool = true,
            reason: String = "",
            table: TableState = TableState()
        ) {
            self.name = name
            self.epoch = epoch
            self.isOutgoingUp = isOutgoingUp
            self.isIncomingUp = isIncomingUp
            self.reason = reason
            self.table = table
        }
    }

    /// The maximum number of peers in one part. This keeps each part within the acceptor's frame limit.
    static let peersPerPart = 64
    /// How many recent states of its table a node reports. The table changes while other nodes are asked, so a replica
    /// that lags slightly is compared with the matching earlier state.
    static let statesMax = 256
    static let reasonBytesMax = 256
    /// The size of an unused field, which remains part of the wire format.
    private static let reservedBytes: Int = 8 * LinkProtocol.retainedBuckets

    /// The number of the request that this report answers.
    package var request: UInt64
    package var isLast = true
    /// The number of retained messages, and the digests of their buckets.
    package var retainedCount: UInt64
    package var retainedDigests: [UInt64]
    /// The latest states of the node's own table, ending with the current one.
    package var states: [TableState]
    package var peers: [Peer]
    /// The node's wall clock.
    package var wallMilliseconds: UInt64 = 0
    /// The node should be replicated, but has no complete replica.
    package var lacksReplica: Bool = false
    /// The node's in-sync replicas span fewer zones than they could.
    package var lacksZones: Bool = false
    /// The configured number of replicas minus the number that are in sync.
    package var missingReplicas: UInt64 = 0
    /// The number of messages that exist only in this node's memory and are for persistent sessions on unreachable
    /// nodes.
    package var unsafeBacklog: UInt64 = 0

    package init(
        request: UInt64,
        retainedCount: UInt64 = 0,
        retainedDigests: [UInt64] = Array(repeating: 0, count: LinkProtocol.retainedBuckets),
        states: [TableState] = [TableState()],
        peers: [Peer] = []
    ) {
        self.request = request
        self.retainedCount = retainedCount
        self.retainedDigests = retainedDigests
        self.states = states
        self.peers = peers
    }

    /// The report, split into parts of one frame each.
    package var parts: [CheckReport] {
        let starts = stride(from: 0, to: max(1, self.peers.count), by: Self.peersPerPart)
        return starts.map { start in
            var part = self
            part.peers = Array(self.peers[start..<min(start + Self.peersPerPart, self.peers.count)])
            part.isLast = start + Self.peersPerPart >= self.peers.count
            return part
        }
    }
}

/// Encodes and decodes the report as a frame body, in the format that docs/internals/link-protocol.md describes.
extension CheckReport {
    func encode(into body: inout ByteBuffer) {
        body.writeLinkInteger(self.request)
        body.writeInteger(self.isLast ? 1 as UInt8 : 0)
        body.writeLinkInteger(self.retainedCount)
        body.writeRepeatingByte(0, count: Self.reservedBytes)
        body.writeLinkInteger(UInt64(self.states.count))
        for state in self.states { Self.encode(state, into: &body) }
        body.writeLinkInteger(UInt64(self.peers.count))
        for peer in self.peers {
            let name = peer.name.utf8.prefix(255)
            body.writeInteger(UInt8(name.count))
            body.writeBytes(name)
            body.writeInteger(peer.epoch)
            body.writeInteger((peer.isOutgoingUp ? 1 : 0) | (peer.isIncomingUp ? 2 : 0) as UInt8)
            let reason = peer.reason.utf8.prefix(Self.reasonBytesMax)
            body.writeLinkInteger(UInt64(reason.count))
            body.writeBytes(reason)
            Self.encode(peer.table, into: &body)
        }
        body.writeInteger(self.wallMilliseconds)
        for digest in self.retainedDigests { body.writeInteger(digest) }
        body.writeInteger((self.lacksReplica ? 1 : 0) | (self.lacksZones ? 2 : 0) as UInt8)
        body.writeLinkInteger(self.missingReplicas)
        body.writeLinkInteger(self.unsafeBacklog)
    }

    private static func encode(_ state: TableState, into body: inout ByteBuffer) {
        body.writeLinkInteger(state.sequence)
        body.writeLinkInteger(state.count)
        body.writeInteger(state.digest)
    }

    init(_ reader: inout BodyReader) throws(LinkError) {
        self.request = try reader.linkInteger()
        self.isLast = try reader.integer(as: UInt8.self) & 1 == 1
        self.retainedCount = try reader.linkInteger()
        _ = try reader.bytes(Self.reservedBytes)
        self.states = []
        for _ in 0..<(try reader.count(bytesEach: 10)) { self.states.append(try Self.state(&reader)) }
        guard !self.states.isEmpty, self.states.count <= Self.statesMax else {
            throw LinkError(.malformed, "check report has \(self.states.count) table states")
        }
        self.peers = []
        for _ in 0..<(try reader.count(bytesEach: 22)) {
            let name = try reader.name()
            let epoch = try reader.integer(as: UInt64.self)
            let links = try reader.integer(as: UInt8.self)
            let length = try reader.count(bytesEach: 1)
            let reason = String(decoding: try reader.bytes(length), as: UTF8.self)
            self.peers.append(
                Peer(
                    name: name,
                    epoch: epoch,
                    isOutgoingUp: links & 1 == 1,
                    isIncomingUp: links & 2 == 2,
                    reason: reason,
                    table: try Self.state(&reader)
                )
            )
        }
        self.wallMilliseconds = try reader.integer()
        self.retainedDigests = []
        for _ in 0..<LinkProtocol.retainedBuckets { self.retainedDigests.append(try reader.integer()) }
        let replication: UInt8 = try reader.integer()
        self.lacksReplica = replication & 1 == 1
        self.lacksZones = replication & 2 == 2
        self.missingReplicas = try reader.linkInteger()
        self.unsafeBacklog = try reader.linkInteger()
        // Ignore fields that a later release may add.
        _ = reader.rest()
    }

    private static func state(_ reader: inout BodyReader) throws(LinkError) -> TableState {
        TableState(
            sequence: try reader.linkInteger(),
            count: try reader.linkInteger(),
            digest: try reader.integer()
        )
    }
}
