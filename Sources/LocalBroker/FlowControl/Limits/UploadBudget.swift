/// Shares `MemoryBudget.receiveBytes` among *uploads*: large packets that have not arrived completely.
///
/// An upload reserves the size of its whole packet, so one that has been granted can always finish, and uploads never
/// wait for each other in a cycle. An upload that does not fit waits in a queue, and its connection is not read
/// meanwhile. If no upload holds a grant, the first in the queue gets one even if it exceeds the budget.
///
/// The queue can take minutes if its uploads come over slow links, so a request that fits at once overtakes it. That is
/// allowed only while an upload that has not overtaken holds a grant, so the first in the queue always gets its turn.
///
/// A slow client would keep the others waiting for memory that it does not use. Its upload therefore *yields*: it keeps
/// only the memory that it has filled, and asks for the rest again when it needs more. Uploads that have yielded may
/// keep half of the budget, so that the other half remains for complete reservations. `UploadProgress` decides which
/// uploads are slow, and which of those that cannot yield are ended.
///
/// The methods that change the budget return the uploads that have been granted as a result.
struct UploadBudget {
    /// Identifies an upload by its connection, which has at most one.
    struct Key: Hashable {
        var shard: Int
        var connection: UInt64
    }

    private enum Phase {
        case waiting
        case granted
        case yielded
    }

    private struct Entry {
        var size: Int
        var reservedBytes: Int
        var phase: Phase
        var hasOvertaken: Bool = false
    }

    private var entries: [Key: Entry] = [:]
    private var queue: [Key] = []
    /// The memory reserved by granted uploads.
    private var grantedBytes: Int = 0
    /// The part of `grantedBytes` that belongs to uploads that have overtaken the queue.
    private var overtakingBytes: Int = 0
    /// The memory kept by uploads that have yielded and have not been granted again.
    private var keptBytes: Int = 0

    var reservedBytes: Int { self.grantedBytes + self.keptBytes }
    var waitingCount: Int { self.queue.count }

    func isGranted(_ key: Key) -> Bool { self.entries[key]?.phase == .granted }

    /// Asks for the memory of a whole packet, for a new upload or for one that has yielded.
    mutating func request(_ key: Key, size: Int, limit: Int) -> [Key] {
        var entry = self.entries[key] ?? Entry(size: size, reservedBytes: 0, phase: .waiting)
        if !self.queue.isEmpty, self.grantedBytes > self.overtakingBytes, self.fits(entry, limit: limit) {
            self.reserve(entry, for: key, hasOvertaken: true)
            return [key]
        }
        entry.phase = .waiting
        self.entries[key] = entry
        self.queue.append(key)
        return self.grant(limit: limit)
    }

    /// Reduces a granted upload's reservation to `bytes`. Returns nil, and changes nothing, if it may not yield.
    mutating func yield(_ key: Key, keeping bytes: Int, limit: Int) -> [Key]? {
        guard let entry = self.entries[key], entry.phase == .granted, bytes < entry.size,
            self.keptBytes + bytes <= limit / 2
        else { return nil }
        self.endGrant(of: entry)
        self.keptBytes += bytes
        self.entries[key] = Entry(size: entry.size, reservedBytes: bytes, phase: .yielded)
        return self.grant(limit: limit)
    }

    /// Removes an upload whose packet has been handled, or whose connection has closed.
    mutating func release(_ key: Key, limit: Int) -> [Key] {
        guard let entry = self.entries.removeValue(forKey: key) else { return [] }
        if entry.phase == .granted { self.endGrant(of: entry) } else { self.keptBytes -= entry.reservedBytes }
        if entry.phase == .waiting { self.queue.removeAll { $0 == key } }
        return self.grant(limit: limit)
    }

    private mutating func grant(limit: Int) -> [Key] {
        var granted: [Key] = []
        for key in self.queue {
            guard let entry = self.entries[key], self.grantedBytes == 0 || self.fits(entry, limit: limit) else { break }
            self.reserve(entry, for: key, hasOvertaken: false)
            granted.append(key)
        }
        self.queue.removeFirst(granted.count)
        return granted
    }

    private func fits(_ entry: Entry, limit: Int) -> Bool {
        entry.size - entry.reservedBytes <= limit - self.reservedBytes
    }

    private mutating func reserve(_ entry: Entry, for key: Key, hasOvertaken: Bool) {
        self.keptBytes -= entry.reservedBytes
        self.grantedBytes += entry.size
        if hasOvertaken { self.overtakingBytes += entry.size }
        self.entries[key] = Entry(
            size: entry.size,
            reservedBytes: entry.size,
            phase: .granted,
            hasOvertaken: hasOvertaken
        )
    }

    private mutating func endGrant(of entry: Entry) {
        self.grantedBytes -= entry.size
        if entry.hasOvertaken { self.overtakingBytes -= entry.size }
    }
}
