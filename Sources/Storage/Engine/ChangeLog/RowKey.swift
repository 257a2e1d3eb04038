/// A key within its table, compared as SQLite compares it: signed integers first, then bytes.
struct RowKey: Hashable, Comparable, Sendable {
    private var first: Int64 = 0
    private var second: Int64 = 0
    private var bytes: [UInt8]?

    init(_ key: StorageKey) {
        switch key {
        case .setting(let name): self.bytes = [UInt8](name.utf8)
        case .session(let number), .message(let number), .will(let number): self.first = Int64(bitPattern: number)
        case .subscription(let session, let filter):
            self.first = Int64(bitPattern: session)
            self.bytes = filter
        case .delivery(let session, let message):
            self.first = Int64(bitPattern: session)
            self.second = Int64(bitPattern: message)
        case .receipt(let session, let packetID):
            self.first = Int64(bitPattern: session)
            self.second = Int64(packetID)
        case .retained(let topic): self.bytes = topic
        }
    }

    /// Whether the row belongs to a session. This is valid only for tables that are ordered by session.
    func belongs(to session: UInt64) -> Bool { self.first == Int64(bitPattern: session) }

    func hash(into hasher: inout Hasher) {
        hasher.combine((self.first &* 0x2545_f491_4f6c_dd1d) ^ self.second)
        // An array is otherwise hashed byte by byte. The pointer does not outlive the closure.
        self.bytes?.withUnsafeBytes { hasher.combine(bytes: $0) }
    }

    static func < (left: RowKey, right: RowKey) -> Bool {
        if left.first != right.first { return left.first < right.first }
        if left.second != right.second { return left.second < right.second }
        return (left.bytes ?? []).lexicographicallyPrecedes(right.bytes ?? [])
    }
}
