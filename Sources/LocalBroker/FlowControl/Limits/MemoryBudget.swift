/// Divides the memory high-water mark, so that with default settings no client can keep others out or make a failover
/// impossible.
///
/// Stored data is never discarded to make room, so it must stop growing well before `MemoryGovernor` acts, at 7/8 of
/// the mark. The mark is divided as follows:
///
/// | part | size | beyond it |
/// |---|---|---|
/// | The empty node | `emptyNodeBytes` | |
/// | Sessions and retained messages | Up to 4/5 of the mark | See below. |
/// | Connections and their queues | From there to 7/8 | `MemoryGovernor` sheds backlogs, then refuses clients. |
/// | Unfinished large packets | 1/16 of the mark | Their senders wait. |
/// | Held redirections | 1/32 of the mark | Their senders wait. |
/// | Failover replay | 1/32 of the mark, and what stored data leaves free | Clients get only the newest messages. |
///
/// The queues of offline sessions have no part of their own. They are on disk, and the governor drops their copies in
/// memory as soon as it acts.
///
/// Sessions and retained messages each have their own part. On a small host, sessions may also borrow what retained
/// messages leave free, except for a reserve. A program that leaves sessions behind is therefore refused while others
/// can still retain messages, and one that fills the retained store never takes the part of the sessions.
///
/// Every node has all retained messages, so a failover adds none. It does add sessions, so a node counts those that it
/// would adopt together with its own. While they are being adopted, the promoted replica takes about half as much
/// memory again, and the governor may refuse clients until it is freed. With 512 MiB or more, that peak is below the
/// mark. On a smaller host it can exceed the mark by a tenth, which is 88% of the host's memory with the default mark.
///
/// The budget limits only what clients add: a further session ends with its connection, and a retained message for a
/// further topic is refused. It never applies to loading, replication, migration or adoption, so data that exceeds it
/// stays complete. A setting with a value other than its default replaces its part of the budget.
///
/// The sizes of a session and of a retained message are estimates. If sessions are much larger, the governor refuses
/// new ones before it refuses other clients.
struct MemoryBudget: Sendable {
    /// The resident memory of a node without clients or data, most of which is its code.
    private static let emptyNodeBytes: Int = 52 << 20
    /// The resident memory of an adopted offline session with one subscription. It includes the gaps that the failover
    /// has left in the heap, and so exceeds that of a session that was created here.
    private static let sessionBytes: Int = 2048
    /// On a small host, sessions get a larger part of the memory for stored data, until this many fit.
    private static let preferredSessionCount: Int = 60_000
    /// The default of `BrokerConfiguration.maximumSessions`.
    static let sessionCountMax: Int = BrokerConfiguration().maximumSessions
    /// The memory that a retained message uses in addition to its topic and record.
    private static let retainedOverheadBytes: Int = 150

    /// 0 if there is no mark.
    let markBytes: Int

    // MARK: Stored data

    /// The memory for sessions and retained messages. A mark that hardly exceeds the empty node still allows some.
    private var storedBytes: Int { max(self.markBytes / 5 * 4 - Self.emptyNodeBytes, self.markBytes / 5) }

    /// The part of the free memory of retained messages that sessions cannot borrow.
    private var retainedReserveBytes: Int { self.markBytes / 64 }

    /// How many sessions fit even if the retained store is full.
    var ownSessionCount: Int {
        guard self.markBytes > 0 else { return .max }
        let all = self.storedBytes / Self.sessionBytes
        return min(max(all / 5 * 2, min(all / 5 * 4, Self.preferredSessionCount)), Self.sessionCountMax)
    }

    /// How many sessions fit beside the current retained messages, including those that the node would adopt.
    func sessionCount(retainedCount: Int, retainedBytes: Int) -> Int {
        // Half of the retained store's memory is for its count and half for its bytes, so the fuller half decides.
        let needed = 2 * max(retainedCount * Self.retainedOverheadBytes, retainedBytes) + self.retainedReserveBytes
        let fitting = (self.storedBytes - needed) / Self.sessionBytes
        return max(self.ownSessionCount, min(fitting, Self.preferredSessionCount))
    }

    /// What this many sessions have borrowed from the retained store.
    func loan(toSessions sessions: Int) -> RetainedLimits.Loan {
        let borrowing = min(sessions, self.sessionCount(retainedCount: 0, retainedBytes: 0)) - self.ownSessionCount
        let half = max(borrowing, 0) * Self.sessionBytes / 2
        return RetainedLimits.Loan(count: half / Self.retainedOverheadBytes, bytes: half)
    }

    /// The limits of the retained store, with a budget for each setting that still has its default value.
    ///
    /// If only one of the two is configured, the other merely guards against an extreme, so that it does not defeat the
    /// configured one.
    func retainedLimits(count: Int, bytes: Int) -> RetainedLimits {
        let standard = RetainedLimits()
        var limits = RetainedLimits(countMax: count, bytesMax: bytes)
        guard self.markBytes > 0 else { return limits }
        let isDefault: Bool = count == standard.countMax && bytes == standard.bytesMax
        let share = isDefault ? self.storedBytes - self.ownSessionCount * Self.sessionBytes : self.markBytes / 3 * 2
        let fitting: Int = min(share / 2 / Self.retainedOverheadBytes, standard.countMax)
        let rest: Int = share - fitting * Self.retainedOverheadBytes
        if count == standard.countMax, fitting < count { limits.budgetCount = fitting }
        if bytes == standard.bytesMax, rest < bytes { limits.budgetBytes = rest }
        return limits
    }

    // MARK: Temporary data

    /// The memory for all large packets that have not yet arrived completely.
    var receiveBytes: Int { self.markBytes == 0 ? .max : self.markBytes / 16 }

    /// The memory for all messages that are held until it is known where their sessions are.
    var redirectionBytes: Int { self.markBytes == 0 ? .max : self.markBytes / 32 }

    /// The memory for all failover replays, given the data that is stored; nil if there is no mark.
    func replayBytes(sessions: Int, retainedCount: Int, retainedBytes: Int) -> Int? {
        guard self.markBytes > 0 else { return nil }
        let used: Int = sessions * Self.sessionBytes + retainedCount * Self.retainedOverheadBytes + retainedBytes
        return min(self.markBytes / 32 + max(self.storedBytes - used, 0), self.markBytes / 3)
    }

    /// The memory for each offline session's queue. Buffers can be twice as large as their contents.
    func queueBytes(sessions: Int) -> Int {
        self.markBytes == 0 ? .max : self.markBytes / 8 / max(1, sessions)
    }
}
