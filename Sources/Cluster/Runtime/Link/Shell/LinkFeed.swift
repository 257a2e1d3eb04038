import DunlinClusterCore
import LocalBroker
import NIOCore

/// Decides what an outgoing link's connection sends next: changes of this node's table or a snapshot of it, messages,
/// retained messages that were asked for, and heartbeats.
///
/// The sender and the table outlive the connection, so they are passed in.
///
/// Owned by the link loop.
final class LinkFeed {
    /// How many uncompressed bytes are sent before the loop's other tasks get their turn.
    private static let turnBytes = 2 << 20
    /// The approximate size of a frame of table changes or retained messages.
    private static let frameBytes = 256 << 10

    private let output: LinkOutput
    private unowned let host: any LinkHost
    /// The last change of this node's table that was sent to the peer.
    private var tableCursor: UInt64
    private let connections: ConnectionAnnouncer
    private var snapshot: SnapshotCursor?
    private var retained: (any RetainedSource)?
    private let recordBytesMax: Int
    /// Whether the peer may lack the current filters of this node's slow and full subscribers.
    var isPressureStale: Bool = true
    private var hasSentPressure: Bool = false
    private var completedJobsCursor: UInt64 = 0
    private var waitingPublisherAnnounced: NIODeadline = .distantPast
    private var writeRequestAnnounced: UInt64 = 0
    /// How far the digests of verified passwords have been sent; nil if the link is not encrypted, so that none are
    /// sent.
    private var verifiedPasswordsCursor: UInt64?
    private(set) var snapshotsSent: UInt64 = 0
    private(set) var retainedSent: UInt64 = 0

    /// - Parameter tableSequence: the last change of this node's table that the peer has.
    init(
        output: LinkOutput,
        isEncrypted: Bool,
        host: any LinkHost,
        tableSequence: UInt64,
        connections: ConnectionAnnouncer,
        recordBytesMax: Int
    ) {
        self.output = output
        self.verifiedPasswordsCursor = isEncrypted ? 0 : nil
        self.host = host
        self.tableCursor = tableSequence
        self.connections = connections
        self.recordBytesMax = recordBytesMax
    }

    var bytesRaw: UInt64 { self.output.bytesRaw }
    var bytesSent: UInt64 { self.output.bytesSent }

    /// Sends one frame at once.
    func send(_ frame: LinkFrame) throws(LinkError) {
        try self.output.send(frame)
        try self.output.flush()
    }

    /// Collects the frames that the peer lacks, while the socket is writable. `flush` must follow. Until then nothing
    /// reaches the socket, so no callback can run while the sender is borrowed.
    ///
    /// - Returns: whether there is more to send in another turn.
    func fill(
        from sender: inout LinkSender,
        table: OwnTable,
        includesRetained: Bool,
        now: NIODeadline
    ) throws(LinkError) -> Bool {
        let end = self.output.bytesRaw + UInt64(Self.turnBytes)
        var isOver = false
        while self.output.isWritable, !isOver {
            let before = self.output.bytesRaw
            let batch: RecordBatch? = sender.next()
            try self.connections.send(before: batch?.isClaimBatch == false ? .messages : .other)
            try self.sendChanges(of: table)
            if self.isPressureStale { try self.sendPressure() }
            try self.sendCompletedJobs()
            if let batch {
                if batch.sequenced > 0,
                    self.host.hasNewWaitingPublisher(after: &self.waitingPublisherAnnounced, now: now)
                {
                    try self.output.send(.waitingPublisher)
                }
                if batch.sequenced > 0, self.host.hasNewWriteRequest(after: &self.writeRequestAnnounced) {
                    try self.output.send(.writeRequest)
                }
                try self.output.send(batch)
            }
            // Snapshots and retained messages come last, because clients are waiting only for the other frames.
            let isPart = try self.sendSnapshotPart()
            let isRetainedPart: Bool = includesRetained ? try self.sendRetainedPart() : false
            isOver = isRetainedPart || isPart || self.output.bytesRaw >= end
            if self.output.bytesRaw == before { break }
        }
        return isOver
    }

    /// Writes to the socket. The write may synchronously close the connection or request more data, so the sender must
    /// not be in use.
    func flush() throws(LinkError) {
        try self.output.flush()
    }

    /// Sends this node's clocks, by which its messages expire.
    func sendClocks() throws(LinkError) {
        try self.output.send(.clocks(self.host.clocks))
    }

    private func sendPressure() throws(LinkError) {
        self.isPressureStale = false
        var room: Int = self.recordBytesMax
        let filters: [PressuredFilter] = self.host.pressuredFilters.filter { (entry: PressuredFilter) -> Bool in
            // The condition and the length take up to four bytes.
            room -= 4 + entry.filter.count
            return room >= 0
        }
        guard self.hasSentPressure || !filters.isEmpty else { return }
        self.hasSentPressure = true
        try self.output.send(.backpressure(filters))
    }

    private func sendCompletedJobs() throws(LinkError) {
        while self.output.isWritable {
            let jobs: [UInt64] = self.host.completedJobs(
                after: &self.completedJobsCursor,
                countMax: max(1, self.recordBytesMax / 8)
            )
            guard !jobs.isEmpty else { return }
            try self.output.send(.completedJobs(jobs))
        }
    }

    private func sendVerifiedPasswords() throws(LinkError) {
        let countMax: Int = max(1, min(self.recordBytesMax, Self.frameBytes) / 16)
        while self.output.isWritable, var cursor = self.verifiedPasswordsCursor {
            let digests: [UInt128] = self.host.verifiedPasswords(after: &cursor, countMax: countMax)
            self.verifiedPasswordsCursor = cursor
            guard !digests.isEmpty else { return }
            try self.output.send(.verifiedPasswords(digests))
        }
    }

    private func sendChanges(of table: OwnTable) throws(LinkError) {
        guard self.snapshot == nil else { return }
        switch table.catchUp(after: self.tableCursor, bytesMax: Self.frameBytes) {
        case .upToDate:
            break
        case .changes(let first, let changes):
            try self.output.send(.tableDelta(firstSequence: first, changes: changes))
            self.tableCursor = first + UInt64(changes.count) - 1
        case .snapshot:
            self.startSnapshot(of: table)
        }
    }

    /// Begins to send the whole table.
    func startSnapshot(of table: OwnTable) {
        // A snapshot that is already being sent is enough.
        guard self.snapshot == nil else { return }
        self.snapshot = SnapshotCursor(sequence: table.sequence, digest: table.digest, entries: table.all)
        self.tableCursor = table.sequence
        self.snapshotsSent += 1
    }

    private func sendSnapshotPart() throws(LinkError) -> Bool {
        guard let frame = self.snapshot?.next() else { return false }
        try self.output.send(frame)
        if case .snapshotEnd = frame { self.snapshot = nil }
        return true
    }

    var isSendingRetained: Bool { self.retained != nil }

    /// Begins to send the retained messages in those buckets that differ from `digests`.
    func startRetained(digests: [UInt64], omitting omitted: Set<Int>) {
        let own = self.host.retainedDigests()
        let buckets = RetainedSync.differingBuckets(own: own, theirs: digests)
        self.retained = self.host.retained(inBuckets: buckets.filter { !omitted.contains($0) })
    }

    private func sendRetainedPart() throws(LinkError) -> Bool {
        guard let part = self.retained?.next(bytesMax: Self.frameBytes, recordBytesMax: self.recordBytesMax) else {
            return false
        }
        try self.send(part)
        if part.isLast { self.retained = nil }
        return true
    }

    /// Sends one retained value at once.
    func send(retained record: [UInt8]) throws(LinkError) {
        guard record.count <= self.recordBytesMax else { return }
        var part = RetainedPart(count: 1, records: ByteBuffer(), isLast: false)
        part.records.writeLinkInteger(UInt64(record.count))
        part.records.writeBytes(record)
        try self.send(part)
        try self.output.flush()
    }

    private func send(_ part: RetainedPart) throws(LinkError) {
        // Announce new client connections first, because no message may overtake them. Another shard may have accepted
        // a client and stored its retained message just before this part was read.
        try self.connections.send(before: .messages)
        let batch = RecordBatch(count: part.count, sequenced: 0, records: part.records)
        try self.output.send(.retainedRecords(batch, isLast: part.isLast))
        self.retainedSent += UInt64(part.count)
    }

    /// Reports what has been sent so far, and shows the peer that this node is alive.
    func sendHeartbeat(sequence: UInt64, table: OwnTable) throws(LinkError) {
        // Skip the heartbeat while table changes are unsent, because the peer would consider its replica inconsistent.
        guard self.output.isWritable, self.tableCursor == table.sequence else { return }
        let digest = self.host.retainedDigests().reduce(0, ^)
        try self.connections.send(before: .heartbeat)
        try self.sendCompletedJobs()
        try self.sendVerifiedPasswords()
        try self.sendClocks()
        try self.send(
            .heartbeat(
                LinkHeartbeat(
                    sequence: sequence,
                    tableSequence: table.sequence,
                    tableDigest: table.digest,
                    retainedDigest: digest
                )
            )
        )
    }
}

@available(*, unavailable)
extension LinkFeed: Sendable {}
