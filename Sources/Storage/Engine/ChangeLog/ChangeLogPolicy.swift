/// Decides whether a write is appended to the change log or committed to the tables, and which commits are synced.
struct ChangeLogPolicy: Sendable {
    /// Bounds the memory for unapplied changes and the time for a replay. Part of the file format.
    static let capacityMax: Int = 2 << 20
    /// The size limit of a logged write. A larger write justifies its own transaction, so logging it would only write
    /// the data twice.
    private static let recordBytesMax: Int = 128 << 10
    private static let recordChangesMax: Int = 2048
    /// A lower size limit, which applies for `backlogCommits` commits after most of a full log had to be copied into
    /// the tables.
    private static let backlogRecordBytesMax: Int = 32 << 10
    private static let backlogCommits: Int = 256
    /// The age up to which non-durable records may be overwritten before their checkpoint is on the disk.
    private static let unsyncedAgeMax: Duration = .seconds(5)
    /// Once reads have scanned this many unapplied changes, a checkpoint is cheaper than further scans.
    private static let scannedMax: Int = 256 << 10

    /// The size limit of the log; 0 if nothing may be appended before the next commit.
    private(set) var capacity: Int = 0
    /// The end of the last record.
    private(set) var offset: Int = 0
    private var firstAppend: ContinuousClock.Instant?
    private var mayHaveDurableRecords: Bool = false
    private var isGenerationSynced: Bool = false
    private var backlogCommitsLeft: Int = 0
    private var scanned: Int = 0
    private var appends: Int = 0
    private var deletedBytes: Int = 0

    /// Each unapplied key may change a database page, and all of these pages must fit into the disk reserve.
    private var keysMax: Int { self.capacity / 256 }

    /// Whether to read `ChangeOverlay.Bounds` now. The bounds are read only after a few appends, because reading them
    /// is wasted if a large write ends the generation soon.
    var shouldReadBounds: Bool { self.appends == 4 }

    var isCheckpointDueForReads: Bool { self.capacity > 0 && self.scanned > Self.scannedMax }

    /// Deleted rows occupy their pages until the next checkpoint, and so lower the limits of the remaining queues.
    var isCheckpointDueForSpace: Bool { self.capacity > 0 && self.deletedBytes > self.capacity }

    /// The approximate size of a write's record; nil if the write should bypass the log.
    func estimate(_ changes: [StorageChange]) -> Int? {
        guard changes.count <= Self.recordChangesMax else { return nil }
        var bytes: Int = 16 * changes.count
        for change in changes {
            switch change {
            case .put(.message(let message)): bytes += message.record.count
            case .put(.retained(let retained)): bytes += retained.topic.count + retained.record.count
            case .put(.will(let will)): bytes += will.record.count
            case .put(.subscription(let value)): bytes += value.filter.count + (value.retainedFrom?.count ?? 0)
            case .put(.setting(let setting)): bytes += setting.name.utf8.count + setting.value.utf8.count
            case .put(.session(let value)): bytes += value.clientID.utf8.count + (value.userName?.utf8.count ?? 0)
            case .deleteRetained(let topic, _), .delete(.retained(let topic)): bytes += topic.count
            case .delete(.subscription(_, let filter)): bytes += filter.count
            default: break
            }
        }
        return bytes <= (self.backlogCommitsLeft > 0 ? Self.backlogRecordBytesMax : Self.recordBytesMax) ? bytes : nil
    }

    /// A record is durable only if the commit that began its generation is.
    func mayAppend(isDurable: Bool) -> Bool { self.capacity > 0 && (self.isGenerationSynced || !isDurable) }

    /// - Parameter keys: the number of unapplied keys, including those of the record.
    func fits(bytes: Int, keys: Int) -> Bool { self.offset + bytes <= self.capacity && keys <= self.keysMax }

    /// The size to which a file must grow before a record is appended.
    func fileSize(from size: Int, toAppend bytes: Int) -> Int {
        var size: Int = size
        while size < self.offset + bytes { size += min(max(size, 16 << 10), 256 << 10) }
        return min(size, self.capacity)
    }

    /// Whether a commit must reach the disk before the records that it replaces are overwritten.
    func mustSyncCommit(now: ContinuousClock.Instant) -> Bool {
        self.mayHaveDurableRecords || now - (self.firstAppend ?? now) >= Self.unsyncedAgeMax
    }

    mutating func onAppended(bytes: Int, isDurable: Bool, now: @autoclosure () -> ContinuousClock.Instant) {
        if self.firstAppend == nil { self.firstAppend = now() }
        self.offset += bytes
        self.appends += 1
        if isDurable { self.mayHaveDurableRecords = true }
    }

    mutating func onFull(isMostlyLive: Bool) {
        self.backlogCommitsLeft = isMostlyLive ? Self.backlogCommits : 0
    }

    mutating func onScanned(keys: Int) {
        self.scanned += keys
    }

    /// - Parameter bytes: the size of a row whose deletion is only in the log.
    mutating func onDeleted(bytes: Int) {
        self.deletedBytes += bytes
    }

    /// Forbids appends until the next commit, and makes that commit synced. This is needed after a crash or a failure,
    /// when the contents of the disk are unknown.
    mutating func seal() {
        self.capacity = 0
        self.mayHaveDurableRecords = true
    }

    mutating func onCommitted(capacity: Int, isSynced: Bool) {
        let backlogCommitsLeft: Int = max(0, self.backlogCommitsLeft - 1)
        self = ChangeLogPolicy()
        self.capacity = capacity
        self.isGenerationSynced = isSynced
        self.backlogCommitsLeft = backlogCommitsLeft
    }
}
