import LocalBroker

/// The keys that changed most recently, so that a peer that is nearly up to date need not pull whole buckets.
struct DirectoryJournal: Sendable {
    /// The size limit of a page's records, which leaves room for JSON within `ControlMessage.peerResponseBytesMax`.
    static let pageBytesMax: Int = 700_000

    private(set) var position: DirectorySyncRequest.Position
    private var keys: [DirectoryKey] = []
    private let capacity: Int

    init(process: UInt64, capacity: Int = 16_384) {
        self.position = DirectorySyncRequest.Position(process: process, sequence: 0)
        self.capacity = capacity
    }

    mutating func append(_ keys: [DirectoryKey]) {
        self.position.sequence += UInt64(keys.count)
        self.keys += keys
        if self.keys.count > self.capacity { self.keys = Array(self.keys.suffix(self.capacity / 2)) }
    }

    /// Responds to `DirectorySyncRequest.changes`.
    func changes(
        after start: DirectorySyncRequest.Position?,
        digest: UInt64,
        in directory: Directory,
        bytesMax: Int = DirectoryJournal.pageBytesMax
    ) -> DirectorySyncRequest.Response {
        guard digest != directory.digest else { return .changes(records: [], position: self.position, hasMore: false) }
        guard var reached: DirectorySyncRequest.Position = start, self.position.includes(reached),
            self.position.sequence - reached.sequence <= UInt64(self.keys.count)
        else { return .digests(digests: directory.digests, position: self.position) }
        var records: [String] = []
        var sent: Set<DirectoryKey> = []
        var bytes: Int = 0
        for key in self.keys.suffix(Int(self.position.sequence - reached.sequence)) {
            if sent.insert(key).inserted, let record: String = directory.record(for: key)?.settingValue {
                // JSON adds quotes and a comma.
                bytes += record.utf8.count + 3
                guard bytes <= bytesMax else { break }
                records.append(record)
            }
            reached.sequence += 1
        }
        let hasMore: Bool = reached != self.position
        // The next record is too large for this response. Send digests so that the peer asks for bucket pages, which
        // can split a record.
        if hasMore, records.isEmpty { return .digests(digests: directory.digests, position: self.position) }
        return .changes(records: records, position: reached, hasMore: hasMore)
    }
}
