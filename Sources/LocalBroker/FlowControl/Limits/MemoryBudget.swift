/// Divides the memory high-water mark, so that with default settings no client can keep others out or make a failover
/// impossible.
///
/// Stored data is never discarded to make room, so it must stop growing well before `MemoryGovernor` acts, at 7/8 of
/// the mark. The mark is divided as follows:
///
/// | part | size | beyond it |
/// |---|---|---|
/// | The empty node | `emptyNodeBytes` | |
/// | The *pool* of sessions and retained messages | Up to 4/5 of the mark | New ones are refused. |
/// | Connections and their queues | From there to 7/8 | `MemoryGovernor` sheds backlogs, then refuses clients. |
/// | Unfinished large packets | 1/16 of the mark, and half of the free pool | Their senders wait. |
/// | Compression for bridges that connect | 1/8 of the mark | Further ones use plain MQTT. |
/// | Held redirections | 1/32 of the mark | Their senders wait. |
/// | Failover replay | 1/32 of the mark, and half of the free pool | Clients get only the newest messages. |
///
/// The queues of offline sessions have no part of their own. The governor drops the copies of those that are on disk,
/// and stops the growth of the others.
///
/// Neither sessions nor retained messages may take more than 7/8 of the pool, so a program that floods the node with
/// one kind leaves room for the other.
///
/// Every node has all retained messages, so the node with the least room limits them everywhere, and a failover adds
/// none. It does add sessions, so a node counts those that it would adopt together with its own. While they are being
/// adopted, the promoted replica takes about half as much memory again, and the governor may refuse clients until it
/// is freed.
///
/// The pool limits only what is new, at the node where it enters. It never applies to loading, replication, migration
/// or adoption, so data that exceeds it stays complete. A configured session limit or retained size replaces it for
/// that kind.
///
/// The sizes of a session and of a retained message are estimates. If sessions are much larger, the governor refuses
/// new ones before it refuses other clients.
struct MemoryBudget: Sendable {
    /// The resident memory of a node without clients or data, most of which is its code.
    private static let emptyNodeBytes: Int = 52 << 20
    /// The resident memory of an adopted offline session with one subscription. It includes the gaps that the failover
    /// has left in the heap, and so exceeds that of a session that was created here.
    private static let sessionBytes: Int = 2048
    /// The resident memory of a connection's two zstd streams, once both have filled their windows.
    private static let compressionBytes: Int = 256 << 10
    /// The default of `BrokerConfiguration.maximumSessions`.
    static let sessionCountMax: Int = BrokerConfiguration().maximumSessions

    /// 0 if there is no mark.
    let markBytes: Int

    // MARK: Stored data

    /// A mark that hardly exceeds the empty node still allows some data.
    private var poolBytes: Int { max(self.markBytes / 5 * 4 - Self.emptyNodeBytes, self.markBytes / 5) }

    /// The memory that one kind of stored data may take, beside that of the other kind. It keeps its eighth even if
    /// the other kind was loaded or configured beyond the pool.
    private func room(beside bytes: Int) -> Int {
        self.markBytes == 0 ? .max : max(self.poolBytes / 8, min(self.poolBytes / 8 * 7, self.poolBytes - bytes))
    }

    /// How many sessions fit, including those that the node would adopt.
    ///
    /// - Parameter retained: see `RetainedState.footprint`.
    func sessionCount(retained: Int) -> Int { self.room(beside: retained) / Self.sessionBytes }

    /// The largest `RetainedState.footprint` that fits.
    func retainedRoom(sessions: Int) -> Int { self.room(beside: sessions * Self.sessionBytes) }

    static func lastingBytes(sessions: Int, retained: Int) -> Int {
        Self.emptyNodeBytes + sessions * Self.sessionBytes + retained
    }

    /// The memory for tombstones. They are outside the pool, so that deleting makes room at once.
    var tombstoneBytes: Int { self.markBytes == 0 ? .max : self.poolBytes / 8 }

    // MARK: Temporary data

    /// The part of the pool that each of uploads and replays may use.
    func spareBytes(sessions: Int, retained: Int) -> Int {
        max(self.poolBytes - sessions * Self.sessionBytes - retained, 0) / 2
    }

    /// The memory for all large packets that have not yet arrived completely.
    func receiveBytes(spare: Int) -> Int { self.markBytes == 0 ? .max : self.markBytes / 16 + spare }

    var compressedConnectionCount: Int { self.markBytes == 0 ? .max : self.markBytes / 8 / Self.compressionBytes }

    /// The memory for all messages that are held until it is known where their sessions are.
    var redirectionBytes: Int { self.markBytes == 0 ? .max : self.markBytes / 32 }

    /// The memory for all failover replays; nil if there is no mark.
    func replayBytes(spare: Int) -> Int? { self.markBytes == 0 ? nil : self.markBytes / 32 + spare }

    /// The memory for each offline session's queue. Buffers can be twice as large as their contents.
    func queueBytes(sessions: Int) -> Int {
        self.markBytes == 0 ? .max : self.markBytes / 8 / max(1, sessions)
    }
}
