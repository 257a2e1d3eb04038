#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// Selects the first page of clients that match a query. Clients may be added in any order, and more than once.
struct ClientSelection: Sendable {
    /// The maximum total size of a page's identifiers and user names, in bytes. Each of them can be 65,535 bytes long.
    static let bytesMax = 1 << 20

    /// Selects clients that may still be on the page.
    struct Filter: Sendable {
        var pattern: IdentifierPattern?
        var search: ClientSearch?
        var prefix: ClientID?
        var isConnected: Bool?
        var after: ClientID?
        /// The last identifier that can be on the page.
        var last: ClientID?

        func wants(_ clientID: ClientID, isConnected: Bool) -> Bool {
            if let wanted = self.isConnected, wanted != isConnected { return false }
            if let after, !(after < clientID) { return false }
            if let last, last < clientID { return false }
            if let prefix, !clientID.hasPrefix(prefix) { return false }
            guard let pattern else { return true }
            return clientID.withBytes { pattern.matches($0) }
        }
    }

    private(set) var filter: Filter
    private let countMax: Int
    private var found: [ClientStatus] = []

    init(_ query: ClientQuery) {
        self.filter = Filter(
            pattern: query.pattern,
            search: query.search,
            prefix: query.prefix.isEmpty ? nil : ClientID(text: query.prefix),
            isConnected: query.isConnected,
            after: query.after.map { ClientID(text: $0) }
        )
        self.countMax = max(1, query.countMax)
    }

    /// Adds clients that match the current filter or an earlier one.
    mutating func add(_ clients: [ClientStatus]) {
        self.found += clients
        // Sorting costs more than searching, so it is done only occasionally.
        if self.found.count > 2 * self.countMax { self.reduce() }
    }

    mutating func add(_ other: ClientSelection) { self.add(other.found) }

    /// Keeps one page of distinct clients, and one more to show that another page follows.
    private mutating func reduce() {
        var first: [ClientStatus] = []
        for client in self.found.sorted(by: Self.precedes) {
            if let last = first.last, ClientID(text: last.id) == ClientID(text: client.id) { continue }
            first.append(client)
            if first.count > self.countMax {
                self.filter.last = ClientID(text: client.id)
                break
            }
        }
        self.found = first
    }

    /// Orders by identifier. If a client was found twice, a connected entry comes first, and otherwise the more recent
    /// one.
    private static func precedes(_ left: ClientStatus, _ right: ClientStatus) -> Bool {
        let (leftID, rightID) = (ClientID(text: left.id), ClientID(text: right.id))
        guard leftID == rightID else { return leftID < rightID }
        guard (left.connected == nil) == (right.connected == nil) else { return left.connected != nil }
        return left.since > right.since
    }

    /// Makes the page of the clients that were added.
    mutating func takePage() -> ClientPage {
        self.reduce()
        var bytes = 0
        let clients = self.found.prefix(self.countMax).prefix { client in
            bytes += client.id.utf8.count + (client.userName?.utf8.count ?? 0)
            return bytes <= Self.bytesMax
        }
        return ClientPage(clients: Array(clients), hasMore: clients.count < self.found.count)
    }
}

extension ClientID {
    /// Compares bytes, as `==` does.
    fileprivate func hasPrefix(_ prefix: ClientID) -> Bool {
        self.withBytes { bytes in
            prefix.withBytes { prefix in
                guard let start = bytes.baseAddress, let other = prefix.baseAddress else { return prefix.isEmpty }
                return prefix.count <= bytes.count && memcmp(start, other, prefix.count) == 0
            }
        }
    }
}

extension ClientID: Comparable {
    /// Compares bytes, as `==` does.
    static func < (left: ClientID, right: ClientID) -> Bool {
        left.withBytes { left in
            right.withBytes { right in
                var order: CInt = 0
                if let start = left.baseAddress, let other = right.baseAddress {
                    order = memcmp(start, other, min(left.count, right.count))
                }
                return order == 0 ? left.count < right.count : order < 0
            }
        }
    }
}
