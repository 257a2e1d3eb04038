/// This node's subscription table, of which it is the only writer.
///
/// A publisher's node sends each message only to the peers that have a matching subscriber, so it must know their
/// filters. Each node therefore keeps a *table* with one entry for each filter that its clients subscribe to, and every
/// peer holds an exact replica of it (`PeerTable`). A single writer means that there are no conflicts to resolve.
///
/// Every change takes the next *sequence number* of the boot epoch, and updates the table's *digest* (`TableDigest`).
/// The latest changes are kept in a bounded log, from which each link reads the *deltas* that its peer lacks. Nothing
/// is queued per peer, so a peer that is absent for long costs no memory.
///
/// The invariant: a replica at sequence number N equals the table after its first N changes. Each heartbeat verifies
/// that.
///
/// ```text
/// this node                                  peer
///   │◀────── hello response: table sequence 7 ──│
///   │── delta: changes 8 and 9 ────────────────▶│  updates its broker's routes
///   │◀─────── acknowledgement: table sequence 9 │  the SUBACK for change 9 can be sent
///   │── heartbeat: sequence 9, digest ─────────▶│  compares them with its replica
/// ```
///
/// A SUBACK waits for these acknowledgements (`SubscriptionBarrier`), so a message that is published on any node
/// afterwards reaches the subscriber. `RouteObserver` collects the broker's changes into batches.
///
/// Failures:
/// - The link breaks. The replica outlives the connection, and the deltas resume after its sequence number.
/// - The log no longer has the changes that a peer lacks. The peer receives a *snapshot* of the whole table, which it
///   collects separately and installs in one step.
/// - The peer finds a gap or a different digest. It requests a snapshot.
/// - This node restarts. Its table starts again in the new boot epoch. Peers keep the old routes of its persistent
///   sessions until the new table has arrived (`LinkPeer.oldRoutes`).
///
/// A value without I/O or clock. `LinkFeed` reads it for each link.
package struct OwnTable: Sendable {
    /// What a peer needs in order to bring its replica of the table up to date.
    package enum CatchUp: Hashable, Sendable {
        case upToDate
        case changes(firstSequence: UInt64, [TableChange])
        case snapshot
    }

    private static let logMin: Int = 1_024

    private var entries = TableEntries()
    /// The latest changes. The newest has the number `sequence`.
    private var log: [TableChange] = []
    private let logMax: Int
    /// The total length of the filters in the log.
    private var logBytes = 0
    private let logBytesMax: Int
    /// The number of changes in this boot epoch.
    package private(set) var sequence: UInt64 = 0
    /// The states after the latest changes, for comparison with a replica that lags slightly.
    private var states = [TableState()]

    /// - Parameters:
    ///   - logMax: the log of a large table keeps at least this many changes, and at most twice as many.
    ///   - logBytesMax: the log keeps filters of this total size, and at most twice that size. The limit that is
    ///     reached first applies.
    package init(logMax: Int = 16_384, logBytesMax: Int = 4 << 20) {
        self.logMax = logMax
        self.logBytesMax = logBytesMax
    }

    package var count: Int { self.entries.count }
    package var digest: UInt64 { self.entries.digest }
    /// The whole table, for a snapshot at `sequence`.
    package var all: [TableChange] { self.entries.all }

    /// The latest states, ending with the current one.
    package var latestStates: [TableState] { self.states.suffix(CheckReport.statesMax) }

    package mutating func apply(_ changes: [TableChange]) {
        assert(self.states.last?.sequence == self.sequence, "the latest state is the current one")
        // The first changes are all of the broker's existing subscriptions.
        if self.sequence == 0 { self.entries.reserveCapacity(changes.count) }
        for change in changes {
            self.entries.apply(change)
            self.log.append(change)
            self.logBytes += change.filter.count
            self.sequence += 1
        }
        self.truncateLog()
        self.states.append(TableState(sequence: self.sequence, count: UInt64(self.count), digest: self.digest))
        let statesMax = CheckReport.statesMax
        if self.states.count > 2 * statesMax { self.states.removeFirst(self.states.count - statesMax) }
    }

    /// Truncates the log in large steps, because each truncation moves the whole array.
    private mutating func truncateLog() {
        // A snapshot is cheaper than a log that is longer than the table.
        let kept: Int = min(self.logMax, max(Self.logMin, self.count))
        guard self.log.count > 2 * kept || self.logBytes > 2 * self.logBytesMax else { return }
        var cut = max(0, self.log.count - kept)
        var bytes = self.log[cut...].reduce(0) { $0 + $1.filter.count }
        while bytes > self.logBytesMax {
            bytes -= self.log[cut].filter.count
            cut += 1
        }
        self.log.removeFirst(cut)
        self.logBytes = bytes
    }

    /// What to send next to a peer that has the table up to `sequence`, about `bytesMax` at a time.
    package func catchUp(after sequence: UInt64, bytesMax: Int) -> CatchUp {
        assert(UInt64(self.log.count) <= self.sequence, "each change in the log has its own sequence number")
        if sequence == self.sequence { return .upToDate }
        guard sequence < self.sequence, self.sequence - sequence <= UInt64(self.log.count) else { return .snapshot }
        let start = self.log.count - Int(self.sequence - sequence)
        var end = start
        var bytes = 0
        while end < self.log.count, bytes < bytesMax {
            bytes += self.log[end].filter.count + 4
            end += 1
        }
        return .changes(firstSequence: sequence + 1, Array(self.log[start..<end]))
    }
}
