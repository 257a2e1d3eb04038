/// The exact replica of one peer's subscription table, for one boot epoch of that peer. See `OwnTable`.
///
/// Changes are applied in order. After a gap, or a heartbeat with a different digest, the peer is asked for a snapshot,
/// which is collected separately and replaces the replica in one step. The replica outlives connections.
package struct PeerTable: Sendable {
    /// How to update the broker's routes, or what to request from the peer.
    package enum Outcome: Hashable, Sendable {
        case nothing
        case changed([TableChange])
        case replaced([TableChange])
        /// The replica is inconsistent: request a snapshot from the peer.
        case snapshotWanted
    }

    private struct Snapshot: Sendable {
        var sequence: UInt64
        var count: UInt64
        var entries = TableEntries()
    }

    private var entries = TableEntries()
    private var snapshot: Snapshot?
    private var isSnapshotWanted = false
    private let entriesMax: Int
    /// The last change of the peer's table that the replica has; 0 if it has nothing.
    package private(set) var sequence: UInt64 = 0

    /// - Parameter entriesMax: how many entries one peer may have.
    package init(entriesMax: Int = 10_000_000) {
        self.entriesMax = entriesMax
    }

    /// Whether the replica is complete: no snapshot is requested or arriving.
    package var isComplete: Bool { self.snapshot == nil && !self.isSnapshotWanted }
    package var count: Int { self.entries.count }
    package var digest: UInt64 { self.entries.digest }
    package var all: [TableChange] { self.entries.all }
    package var state: TableState {
        TableState(sequence: self.sequence, count: UInt64(self.count), digest: self.digest)
    }

    /// The `TableChange.interest` of a filter, or nil if the peer has no subscriber for it.
    package subscript(filter: [UInt8]) -> UInt8? { self.entries[filter] }

    /// The connection has ended, and with it any snapshot that was requested or arriving.
    package mutating func onDisconnected() {
        self.snapshot = nil
        self.isSnapshotWanted = false
    }

    package mutating func onDelta(firstSequence: UInt64, _ changes: [TableChange]) throws(LinkError) -> Outcome {
        guard self.snapshot == nil else { throw LinkError(.unexpectedFrame, "a delta within a snapshot") }
        let (end, overflow) = firstSequence.addingReportingOverflow(UInt64(changes.count))
        guard firstSequence > 0, !overflow else {
            throw LinkError(.sequence, "unexpected delta sequence number \(firstSequence)")
        }
        guard end > self.sequence + 1 else { return .nothing }
        guard firstSequence <= self.sequence + 1 else { return self.wantSnapshot() }
        let fresh = Array(changes.dropFirst(Int(self.sequence + 1 - firstSequence)))
        for change in fresh { self.entries.apply(change) }
        guard self.entries.count <= self.entriesMax else { throw Self.tooMany }
        self.sequence = end - 1
        return .changed(fresh)
    }

    package mutating func onSnapshotBegin(sequence: UInt64, count: UInt64) throws(LinkError) {
        guard self.snapshot == nil else { throw LinkError(.unexpectedFrame, "a snapshot within a snapshot") }
        guard count <= UInt64(self.entriesMax) else { throw Self.tooMany }
        self.snapshot = Snapshot(sequence: sequence, count: count)
    }

    package mutating func onSnapshotEntries(_ entries: [TableChange]) throws(LinkError) {
        guard self.snapshot != nil else { throw LinkError(.unexpectedFrame, "entries outside a snapshot") }
        for entry in entries { self.snapshot?.entries.apply(entry) }
        guard let snapshot = self.snapshot, UInt64(snapshot.entries.count) <= snapshot.count else {
            throw LinkError(.malformed, "a snapshot has more entries than it announced")
        }
    }

    package mutating func onSnapshotEnd(digest: UInt64) throws(LinkError) -> Outcome {
        guard let snapshot = self.snapshot.take() else {
            throw LinkError(.unexpectedFrame, "snapshot end without a snapshot start")
        }
        guard UInt64(snapshot.entries.count) == snapshot.count, snapshot.entries.digest == digest else {
            throw LinkError(.malformed, "snapshot does not match its entry count or digest")
        }
        self.entries = snapshot.entries
        self.sequence = snapshot.sequence
        self.isSnapshotWanted = false
        return .replaced(self.entries.all)
    }

    /// The peer reports the state of its table. All changes up to that state preceded the report on the same
    /// connection, so the replica must equal it.
    package mutating func onHeartbeat(sequence: UInt64, digest: UInt64) -> Outcome {
        guard self.snapshot == nil, sequence != self.sequence || digest != self.digest else { return .nothing }
        return self.wantSnapshot()
    }

    private mutating func wantSnapshot() -> Outcome {
        // Ask once: the peer responds in order on this connection.
        guard !self.isSnapshotWanted else { return .nothing }
        self.isSnapshotWanted = true
        return .snapshotWanted
    }

    private static let tooMany = LinkError(.tooLarge, "the peer's table has too many entries")
}
