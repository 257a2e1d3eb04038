/// This node's own table of subscriptions, of which it is the only writer.
///
/// Every change takes the next sequence number of the boot epoch. The latest changes are kept in a log of bounded
/// length, from which each link reads what its peer lacks. If the log does not reach back far enough, the peer gets a
/// snapshot. So nothing is queued per peer, and a peer that is away for long costs no memory.
package struct OwnTable: Sendable {
    /// What a peer lacks that has the table up to some change.
    package enum Catching: Hashable, Sendable {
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
    /// The states after the latest changes, to compare with a replica that is a moment behind.
    private var states = [TableState()]

    /// - Parameters:
    ///   - logMax: how many changes of a large table are kept at least. At most it is twice as many.
    ///   - logBytesMax: the same for the bytes of their filters. The first limit reached counts.
    package init(logMax: Int = 16_384, logBytesMax: Int = 4 << 20) {
        self.logMax = logMax
        self.logBytesMax = logBytesMax
    }

    package var count: Int { self.entries.count }
    package var digest: UInt64 { self.entries.digest }
    /// The whole table, for a snapshot at `sequence`.
    package var all: [TableChange] { self.entries.all }

    /// The latest states, the present one last.
    package var latestStates: [TableState] { self.states.suffix(CheckReport.statesMax) }

    package mutating func apply(_ changes: [TableChange]) {
        // The first changes are all subscriptions that the broker has.
        if self.sequence == 0 { self.entries.reserveCapacity(changes.count) }
        for change in changes {
            self.entries.apply(change)
            self.log.append(change)
            self.logBytes += change.filter.count
            self.sequence += 1
        }
        self.cutLog()
        self.states.append(TableState(sequence: self.sequence, count: UInt64(self.count), digest: self.digest))
        let statesMax = CheckReport.statesMax
        if self.states.count > 2 * statesMax { self.states.removeFirst(self.states.count - statesMax) }
    }

    /// Cuts the log in large steps, as each cut moves the whole array.
    private mutating func cutLog() {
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
    package func catching(after sequence: UInt64, bytesMax: Int) -> Catching {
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
