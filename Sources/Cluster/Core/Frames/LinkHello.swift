/// Constants of the link protocol that both ends must agree on.
package enum LinkProtocol {
    /// The first bytes of every hello: "DNLK".
    package static let magic: UInt32 = 0x444E_4C4B
    /// The oldest and newest protocol version this release speaks.
    package static let versionMin: UInt8 = 4
    package static let versionMax: UInt8 = 4
    /// The purpose of a connection: messages, or replication of the initiator's storage.
    package static let messageLane: UInt8 = 0
    package static let replicationLane: UInt8 = 1
    /// The first byte of the only control messages that the transport recognizes: a batch of claims, and its response.
    static let claimsKind: UInt8 = 30
    static let noSessionsKind: UInt8 = 40
    /// The size limit of a hello or its response. It bounds the memory that an unauthenticated peer can use.
    package static let helloBytesMax = 2_048
    /// The number of bytes by which a frame may exceed the size of its records.
    package static let frameOverheadBytes = 64
    /// The table of subscriptions, which is the only table.
    package static let subscriptionsTable: UInt8 = 1
    /// The number of buckets in which retained messages are compared.
    package static let retainedBuckets = 256
}

/// The compression of everything that the initiator sends after its hello.
package enum LinkCompression: UInt8, Hashable, Sendable {
    case none = 0
    case zstd = 1
}

/// The first frame on a link, sent by its initiator.
package struct LinkHello: Hashable, Sendable {
    package var versionMin: UInt8
    package var versionMax: UInt8
    /// A bit set. Bit 0: the initiator can send zstd.
    package var compressionOffered: UInt8
    /// `messageLane` or `replicationLane`.
    package var lane: UInt8
    /// The initiator's name and boot epoch, which together identify its process.
    package var origin: String
    package var originEpoch: UInt64
    /// The process that the initiator wants to reach. Another process at the same address must not accept its messages.
    package var target: String
    package var targetEpoch: UInt64
    /// Numbers the initiator's message streams to this target. Each new stream begins at sequence 1.
    package var stream: UInt64
    /// The member that relays the link, if the initiator cannot reach the target; nil for a direct link.
    package var via: String?
    /// The failover of an earlier process of the target; nil if no node has adopted its sessions.
    package var failoverRecord: FailoverRecord?
    /// How many members the initiator has links to, besides the target; 0 if it does not report that.
    package var linkedCount: UInt16

    /// The record of a failover: another node has promoted its replica of the target.
    package struct FailoverRecord: Codable, Hashable, Sendable {
        /// The boot epoch of the process that failed.
        package var epoch: UInt64
        /// The last batch in the replica.
        package var batch: UInt64
        /// The replica may lack the last acknowledged changes.
        package var mayBeStale: Bool

        private enum CodingKeys: String, CodingKey {
            case epoch, batch
            case mayBeStale = "isOld"
        }

        package init(epoch: UInt64, batch: UInt64, mayBeStale: Bool = false) {
            self.epoch = epoch
            self.batch = batch
            self.mayBeStale = mayBeStale
        }
    }

    package init(
        versionMin: UInt8 = LinkProtocol.versionMin,
        versionMax: UInt8 = LinkProtocol.versionMax,
        compressionOffered: UInt8 = 1,
        lane: UInt8 = LinkProtocol.messageLane,
        origin: String,
        originEpoch: UInt64,
        target: String,
        targetEpoch: UInt64,
        stream: UInt64,
        via: String? = nil,
        failoverRecord: FailoverRecord? = nil,
        linkedCount: UInt16 = 0
    ) {
        self.versionMin = versionMin
        self.versionMax = versionMax
        self.compressionOffered = compressionOffered
        self.lane = lane
        self.origin = origin
        self.originEpoch = originEpoch
        self.target = target
        self.targetEpoch = targetEpoch
        self.stream = stream
        self.via = via
        self.failoverRecord = failoverRecord
        self.linkedCount = linkedCount
    }

    /// The highest version both sides speak, or `nil` if there is none.
    package func commonVersion(
        minimum: UInt8 = LinkProtocol.versionMin,
        maximum: UInt8 = LinkProtocol.versionMax
    ) -> UInt8? {
        let highest = min(self.versionMax, maximum)
        return highest >= max(self.versionMin, minimum) ? highest : nil
    }
}

/// The response to a hello. The initiator must wait for it before it sends anything else.
package struct LinkHelloResponse: Hashable, Sendable {
    /// Whether the acceptor accepts the link, and if not, why.
    package enum Decision: UInt8, Hashable, Sendable {
        case accepted = 0
        case noCommonVersion = 1
        /// The acceptor does not know the initiator or this boot epoch yet. The initiator should retry.
        case unknownMember = 2
        /// The acceptor knows a later boot epoch of the initiator.
        case staleOrigin = 3
        /// The acceptor's name or boot epoch differs from the expected one.
        case wrongTarget = 4
        /// A lane or stream number out of range.
        case wrongStream = 5
        /// The acceptor is stopping.
        case stopping = 6
        /// The initiator's data directory was replaced or forgotten.
        case retiredData = 7
    }

    package var decision: Decision
    /// The version that both will use; 0 in a refusal.
    package var version: UInt8
    package var compression: LinkCompression
    /// The acceptor's name and boot epoch. A refusal has them too, because they can prove that the node has restarted.
    package var name: String
    package var epoch: UInt64
    /// The acceptor has the stream up to this sequence number, so the initiator need not retransmit that part.
    package var sequence: UInt64
    /// The last change of the initiator's table that the acceptor has; 0 for none.
    package var tableSequence: UInt64
    /// The longest frame that the acceptor allows, in bytes.
    package var frameBytesMax: UInt32
    /// The serial of the last `connections` frame that the acceptor has received from this process; 0 for none.
    package var connectionSerial: UInt64

    package init(
        decision: Decision,
        version: UInt8 = 0,
        compression: LinkCompression = .none,
        name: String,
        epoch: UInt64,
        sequence: UInt64 = 0,
        tableSequence: UInt64 = 0,
        frameBytesMax: UInt32 = 0,
        connectionSerial: UInt64 = 0
    ) {
        self.decision = decision
        self.version = version
        self.compression = compression
        self.name = name
        self.epoch = epoch
        self.sequence = sequence
        self.tableSequence = tableSequence
        self.frameBytesMax = frameBytesMax
        self.connectionSerial = connectionSerial
    }
}
