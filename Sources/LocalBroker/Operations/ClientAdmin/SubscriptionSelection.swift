/// One row in the list of all subscriptions.
package struct ListedSubscription: Sendable {
    /// The length beyond which a key is hashed, so that a cursor stays short enough for a URL.
    fileprivate static let keyPrefixBytes: Int = 1024

    package let client: String
    package let filter: [UInt8]
    package let qos: UInt8
    package let isConnected: Bool
    /// The sort key and cursor: the client identifier, a zero byte and the filter. The end of a long key is hashed.
    package let key: [UInt8]

    init(client: String, filter: [UInt8], qos: UInt8, isConnected: Bool) {
        self.client = client
        self.filter = filter
        self.qos = qos
        self.isConnected = isConnected
        var key: [UInt8] = Array(client.utf8)
        key.append(0)
        key += filter
        if key.count > Self.keyPrefixBytes {
            // The hash is stable within this process, and only this node interprets its cursors.
            key = Array(key.prefix(Self.keyPrefixBytes)) + Array(String(key.hashValue).utf8)
        }
        self.key = key
    }
}

/// Collects one page of subscriptions in bounded memory. They may be added in any order, and more than once.
struct SubscriptionSelection: Sendable {
    /// The maximum size of a page's identifiers and filters. A page then fits into a response to a peer even if JSON
    /// escapes every byte as six. Any single row is smaller than this.
    static let bytesMax: Int = 150_000

    private let after: [UInt8]
    private let afterClient: [UInt8]
    private let countMax: Int
    /// No row beyond this one can be on the page.
    private var last: (key: [UInt8], client: [UInt8])?
    private(set) var rows: [ListedSubscription] = []

    /// - Parameter after: The last key of the previous page, or empty for the first page.
    init(after: [UInt8], countMax: Int) {
        self.after = after
        self.afterClient = Self.client(ofKey: after)
        self.countMax = countMax
    }

    private static func client(ofKey key: [UInt8]) -> [UInt8] {
        Array(key.prefix(ListedSubscription.keyPrefixBytes).prefix { $0 != 0 })
    }

    /// Whether subscriptions of this client can still be on the page.
    func mayInclude(client: String) -> Bool {
        let bytes: Substring.UTF8View = client.utf8.prefix(ListedSubscription.keyPrefixBytes)
        if self.last?.client.lexicographicallyPrecedes(bytes) == true { return false }
        return !bytes.lexicographicallyPrecedes(self.afterClient)
    }

    mutating func add(_ row: ListedSubscription) {
        guard self.after.lexicographicallyPrecedes(row.key) else { return }
        if self.last?.key.lexicographicallyPrecedes(row.key) == true { return }
        self.rows.append(row)
        if self.rows.count > 2 * self.countMax { self.trim() }
    }

    /// Keeps one row more than a page, to tell whether another page follows.
    private mutating func trim() {
        let sorted: [ListedSubscription] = self.rows.sorted { $0.key.lexicographicallyPrecedes($1.key) }
        self.rows = []
        for row in sorted where row.key != self.rows.last?.key {
            self.rows.append(row)
            if self.rows.count > self.countMax {
                self.last = (row.key, Self.client(ofKey: row.key))
                return
            }
        }
    }

    mutating func takePage() -> (rows: [ListedSubscription], hasMore: Bool) {
        self.trim()
        var bytes: Int = 0
        let page: ArraySlice<ListedSubscription> = self.rows.prefix(self.countMax).prefix { row in
            bytes += row.client.utf8.count + row.filter.count
            return bytes <= Self.bytesMax
        }
        return (Array(page), page.count < self.rows.count)
    }
}
