package import DunlinClusterTypes
package import NIOCore

/// The number of a frame's type. A receiver skips unknown types of 128 and above, and closes the link on an unknown
/// type below 128.
package enum LinkFrameType: UInt8, CaseIterable, Sendable {
    case hello = 1
    case helloResponse = 2
    case position = 3
    case publish = 4
    case publishOnce = 5
    case tableDelta = 6
    case snapshotBegin = 7
    case snapshotEntries = 8
    case snapshotEnd = 9
    case retainedRecords = 10
    case heartbeat = 11
    case acknowledgement = 12
    case snapshotRequest = 13
    case retainedRequest = 14
    case close = 15
    case control = 16
    case relay = 17
    case relayResponse = 18
    case clocks = 19
    case replication = 20
    case replicated = 21
    case connections = 22
    case checkRequest = 128
    case checkReport = 129
    case request = 130
    case response = 131
    case held = 132
    case written = 133
    case backpressure = 134
    case outbox = 135
    case completedJobs = 136
    case waitingPublisher = 137
    case verifiedPasswords = 138
    case retiredDirectories = 139
    // Type 140 is retired.
    case writeRequest = 141
    case membership = 142

    /// From this number on, unknown frames are skipped, so that later releases can add frames that earlier ones may
    /// ignore.
    package static let skippableFrom: UInt8 = 128
}

/// Consecutive message records, each preceded by its length. They pass from one broker to the other in this form.
package struct RecordBatch: Hashable, Sendable {
    /// The number of records.
    package var count: Int
    /// The number of QoS 1 and 2 records. Each takes a sequence number.
    package var sequenced: Int
    package var records: ByteBuffer
    /// The batch is the body of a control frame instead of records. It takes one sequence number.
    package var isControl = false
    /// A control message that remains valid if the peer is declared dead before it arrives, and then returns.
    package var isLasting = false

    package init(count: Int, sequenced: Int, records: ByteBuffer) {
        self.count = count
        self.sequenced = sequenced
        self.records = records
    }

    /// The placeholder for a control message that is no longer valid. It still takes its sequence number.
    package static let voidControl = ByteBuffer(bytes: [0])

    package init(control body: ByteBuffer, isLasting: Bool = false) {
        self.init(count: 1, sequenced: 1, records: body)
        self.isControl = true
        self.isLasting = isLasting
    }
}

/// One change of a node's table of subscriptions, or one entry of a snapshot of it.
package struct TableChange: Hashable, Sendable {
    /// The bit of `interest` that is set if a subscriber has a persistent session.
    package static let persistentBit: UInt8 = 4

    package var filter: [UInt8]
    /// The highest QoS of the subscriptions, with `persistentBit` if a persistent session subscribes at QoS 1 or 2;
    /// `nil` if the filter has no subscribers any more.
    package var interest: UInt8?
    /// For a share group: twice the number of connected members, plus one if it has offline members.
    package var members: UInt32

    /// The upper bound for the value of `members` that a node can report.
    static let membersMax: UInt32 = 1 << 28

    package init(filter: [UInt8], interest: UInt8?, members: UInt32 = 0) {
        self.filter = filter
        self.interest = interest
        self.members = members
    }

    /// Whether this is the filter of a share group, `$share/…`.
    package var isShared: Bool {
        self.filter.first == UInt8(ascii: "$") && self.filter.starts(with: "$share/".utf8)
    }
}

/// The initiator's state. It is sent at least once a second, in order with all other frames.
package struct LinkHeartbeat: Hashable, Sendable {
    /// The last sequence number sent on this link.
    package var sequence: UInt64
    /// The number of changes to the initiator's table since it started, and the table's digest.
    package var tableSequence: UInt64
    package var tableDigest: UInt64
    /// The XOR of the digests of the initiator's retained buckets.
    package var retainedDigest: UInt64

    package init(sequence: UInt64, tableSequence: UInt64, tableDigest: UInt64, retainedDigest: UInt64) {
        self.sequence = sequence
        self.tableSequence = tableSequence
        self.tableDigest = tableDigest
        self.retainedDigest = retainedDigest
    }
}

/// Why one end closes a link deliberately.
package enum LinkCloseReason: UInt8, Hashable, Sendable {
    case stopping = 0
    case superseded = 1
    case protocolError = 2
}

/// Everything that travels on a link. `docs/internals/link-protocol.md` describes every byte.
package enum LinkFrame: Hashable, Sendable {
    // From the initiator.
    case hello(LinkHello)
    case position(nextSequence: UInt64)
    case publish(RecordBatch)
    case publishOnce(RecordBatch)
    case tableDelta(firstSequence: UInt64, changes: [TableChange])
    case snapshotBegin(sequence: UInt64, count: UInt64)
    case snapshotEntries([TableChange])
    case snapshotEnd(digest: UInt64)
    case retainedRecords(RecordBatch, isLast: Bool)
    case heartbeat(LinkHeartbeat)
    /// The initiator's clocks.
    case clocks(LinkClocks)
    /// Client connections that the initiator knows of. They precede every message that those connections publish.
    case connections(ConnectionPage)
    /// A message about a migration or failover. Like a QoS 1 message, it is numbered and kept until it is acknowledged.
    case control(ByteBuffer)
    /// The filters of the initiator's slow and full subscribers. They replace those sent earlier on this connection.
    case backpressure([PressuredFilter])
    case outbox(OutboxReport)
    /// Hashes of the QoS 2 deliveries for which members of share groups have sent PUBREC to the initiator.
    case completedJobs([UInt64])
    /// A publisher at the initiator is waiting for its acknowledgements, so the acceptor should not postpone writes for
    /// a short time.
    case waitingPublisher
    /// Asks the acceptor to store the next messages without the write delay.
    case writeRequest
    /// Digests of passwords that clients have logged in with at the initiator. Only on an encrypted link.
    case verifiedPasswords([UInt128])
    case retiredDirectories([RetiredDirectory])
    case membership(MembershipMessage)
    case checkRequest(UInt64)
    /// An administrative request to the acceptor.
    case request(number: UInt64, ByteBuffer)
    /// A batch or page of the initiator's storage. Only on a replication connection.
    case replication(ReplicationMessage)
    // From the acceptor, on the same connection.
    case helloResponse(LinkHelloResponse)
    case acknowledgement(sequence: UInt64, tableSequence: UInt64)
    /// The acceptor has the messages up to this sequence number, though its replica may not. The initiator still has
    /// them too, so publishers need not wait.
    case held(sequence: UInt64)
    /// The acceptor has stored the retained messages up to this sequence number, but its acknowledgement is waiting for
    /// its replica.
    case written(sequence: UInt64)
    case snapshotRequest
    case retainedRequest(digests: [UInt64])
    case checkReport(CheckReport)
    /// A part of the response to an administrative request.
    case response(number: UInt64, isLast: Bool, ByteBuffer)
    case replicated(ReplicationResponse)
    // Instead of a hello: a request to relay the link to another member, and its response.
    case relay(RelayRequest)
    case relayResponse(RelayResponse)
    // From either end.
    case close(LinkCloseReason)
    /// A frame of a later release, to be ignored.
    case skipped(type: UInt8)
}
