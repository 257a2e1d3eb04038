/// The shares of the memory high-water mark that stored data may use, so that it never causes clients to be refused.
struct MemoryBudget: Sendable {
    /// The memory that a retained message uses in addition to its topic and record.
    private static let retainedOverheadBytes: Int = 150

    /// 0 if there is no mark.
    let markBytes: Int

    /// The memory for all large packets that have not yet arrived completely.
    var receiveBytes: Int { self.markBytes == 0 ? .max : self.markBytes / 8 }

    /// The memory for all messages that are held until it is known where their sessions are.
    var redirectionBytes: Int { self.markBytes == 0 ? .max : self.markBytes / 16 }

    /// The memory for each offline session's queue. Buffers can be twice as large as their contents.
    func queueBytes(sessions: Int) -> Int {
        self.markBytes == 0 ? .max : self.markBytes / 8 / max(1, sessions)
    }

    /// Lowers the retained limits to fit the mark, but only those that still have their default values.
    func retainedLimits(count: Int, bytes: Int) -> RetainedLimits {
        let standard = RetainedLimits()
        var limits = RetainedLimits(countMax: count, bytesMax: bytes)
        guard self.markBytes > 0 else { return limits }
        if count == standard.countMax { limits.countMax = min(count, self.markBytes / 4 / Self.retainedOverheadBytes) }
        if bytes == standard.bytesMax { limits.bytesMax = min(bytes, self.markBytes / 3) }
        return limits
    }
}
