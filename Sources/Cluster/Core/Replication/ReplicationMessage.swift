package import DunlinStorage
package import NIOCore

/// How much of its primary's storage a replica has.
///
/// Within a generation, positions are ordered as the primary sends them.
package struct ReplicaPosition: Hashable, Comparable, Sendable {
    /// Numbers the replicas that the primary's process has started on any node, from 1.
    package var generation: UInt64
    /// The primary's number for the last batch.
    package var batch: UInt64
    /// How many pages of the primary's tables the replica has received.
    package var page: UInt64

    package init(generation: UInt64, batch: UInt64, page: UInt64) {
        self.generation = generation
        self.batch = batch
        self.page = page
    }

    package static func < (left: ReplicaPosition, right: ReplicaPosition) -> Bool {
        (left.generation, left.batch, left.page) < (right.generation, right.batch, right.page)
    }
}

/// What a primary sends to a replica node: a batch that its storage has written, a page of a table that fills the
/// replica, or the keys of a page to compare.
package struct ReplicationMessage: Hashable, Sendable {
    /// Rows that the primary already had when the replica was started.
    package struct Page: Hashable, Sendable {
        /// Numbers the pages of a generation, from 1. The first page starts an empty replica.
        package var number: UInt64
        /// This page completes the replica.
        package var isLast: Bool

        package init(number: UInt64, isLast: Bool = false) {
            self.number = number
            self.isLast = isLast
        }
    }

    /// A range of a table in which the replica must have exactly these keys. They are encoded as deletions.
    package struct Comparison: Hashable, Sendable {
        package var table: StorageTable
        /// The page starts the table. Otherwise its first key is the one that precedes the page.
        package var isFirst: Bool
        /// The page ends the table.
        package var isLast: Bool

        package init(table: StorageTable, isFirst: Bool, isLast: Bool) {
            self.table = table
            self.isFirst = isFirst
            self.isLast = isLast
        }

        private static let first: UInt8 = 0x10
        private static let last: UInt8 = 0x20

        fileprivate var byte: UInt8 {
            // A table's index equals the `ChangeKind` that puts a value into that table.
            let table = UInt8(ReplicatedChanges.tables.firstIndex(of: self.table) ?? 0)
            return table | (self.isFirst ? Self.first : 0) | (self.isLast ? Self.last : 0)
        }

        /// Nil if the byte is invalid.
        fileprivate init?(_ byte: UInt8) {
            let table = Int(byte & ~(Self.first | Self.last))
            guard ReplicatedChanges.tables.indices.contains(table) else { return nil }
            self.init(
                table: ReplicatedChanges.tables[table],
                isFirst: byte & Self.first != 0,
                isLast: byte & Self.last != 0
            )
            guard ReplicaComparison.tables.contains(self.table) else { return nil }
        }
    }

    /// The replica's generation, or 0 if the primary has chosen another replica node and this replica is to be deleted.
    package var generation: UInt64
    /// The number of this batch. For a page or a comparison, it is the number of the preceding batch.
    package var batch: UInt64
    /// Set for a page that fills the replica.
    package var page: Page?
    /// Set for a comparison.
    package var comparison: Comparison?
    /// The next frame continues the changes.
    package var hasMore: Bool
    /// The changes in the encoding of `ReplicatedChanges`, or one part of them.
    package var changes: ByteBuffer

    package init(
        generation: UInt64,
        batch: UInt64,
        page: Page? = nil,
        comparison: Comparison? = nil,
        hasMore: Bool = false,
        changes: ByteBuffer = ByteBuffer()
    ) {
        self.generation = generation
        self.batch = batch
        self.page = page
        self.comparison = comparison
        self.hasMore = hasMore
        self.changes = changes
    }

    /// Tells a node that it is no longer a replica node.
    package static let dismissal = ReplicationMessage(generation: 0, batch: 0)

    private enum Flag {
        static let page: UInt8 = 1
        package static let last: UInt8 = 2
        static let more: UInt8 = 4
        static let comparison: UInt8 = 8
    }

    func encode(into body: inout ByteBuffer) {
        body.writeLinkInteger(self.generation)
        body.writeLinkInteger(self.batch)
        var flags: UInt8 = self.hasMore ? Flag.more : 0
        if let page = self.page {
            flags |= Flag.page
            if page.isLast { flags |= Flag.last }
        }
        if self.comparison != nil { flags |= Flag.comparison }
        body.writeInteger(flags)
        if let page = self.page { body.writeLinkInteger(page.number) }
        if let comparison = self.comparison { body.writeInteger(comparison.byte) }
        body.writeImmutableBuffer(self.changes)
    }

    init(_ reader: inout BodyReader) throws(LinkError) {
        self.generation = try reader.linkInteger()
        self.batch = try reader.linkInteger()
        let flags = try reader.integer(as: UInt8.self)
        // The `last` flag is valid only together with the `page` flag.
        guard [0, Flag.page, Flag.page | Flag.last, Flag.comparison].contains(flags & ~Flag.more) else {
            throw LinkError(.malformed, "invalid replication flags")
        }
        if flags & Flag.page != 0 {
            self.page = Page(number: try reader.linkInteger(), isLast: flags & Flag.last != 0)
        }
        if flags & Flag.comparison != 0 {
            guard let comparison = Comparison(try reader.integer(as: UInt8.self)) else {
                throw LinkError(.malformed, "replica comparison names an unknown table")
            }
            self.comparison = comparison
        }
        self.hasMore = flags & Flag.more != 0
        self.changes = reader.rest()
        guard self.page?.number != 0, self.generation > 0 || self == Self.dismissal else {
            throw LinkError(.malformed, "replication batch has no number")
        }
    }
}

/// Why a node has no replica of a primary.
package enum ReplicaRefusal: UInt8, Hashable, Sendable {
    /// The node has no replica yet, or only one from another boot epoch of the primary.
    case noReplica = 0
    case missingBatch = 1
    /// The disk is nearly full or failing.
    case diskShort = 2
    case memoryShort = 3
    /// The node does not accept replicas now. Unknown reasons from later releases are also decoded as this case.
    case unwilling = 4
    /// A comparison with the primary's storage has found a missing or extra row.
    case different = 5

    /// Whether a new replica can be started at once on the node that has refused.
    package var canBeFilled: Bool {
        switch self {
        case .noReplica, .missingBatch, .different: true
        case .diskShort, .memoryShort, .unwilling: false
        }
    }
}

/// A replica node's response to its primary.
package enum ReplicationResponse: Hashable, Sendable {
    /// The replica has everything up to this position.
    case replicated(ReplicaPosition)
    case none(ReplicaRefusal)

    func encode(into body: inout ByteBuffer) {
        switch self {
        case .replicated(let position):
            body.writeLinkInteger(position.generation)
            body.writeLinkInteger(position.batch)
            body.writeLinkInteger(position.page)
        case .none(let refusal):
            body.writeLinkInteger(0)
            body.writeInteger(refusal.rawValue)
        }
    }

    init(_ reader: inout BodyReader) throws(LinkError) {
        let generation = try reader.linkInteger()
        if generation == 0 {
            self = .none(ReplicaRefusal(rawValue: try reader.integer()) ?? .unwilling)
        } else {
            self = .replicated(
                ReplicaPosition(
                    generation: generation,
                    batch: try reader.linkInteger(),
                    page: try reader.linkInteger()
                )
            )
        }
    }
}
