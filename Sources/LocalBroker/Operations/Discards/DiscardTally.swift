/// Counts discarded messages by client and reason, in bounded memory.
package struct DiscardTally: Sendable {
    package struct Entry: Equatable, Sendable {
        /// Empty in the entry that sums up all clients beyond `clientsMax`.
        package var clientID: String
        package var reason: DiscardReason
        package var count: Int
    }

    /// The maximum number of clients that are counted individually. The limit applies to each reason separately, so
    /// that routine discards cannot hide a loss.
    package static let clientsMax: Int = 20

    private(set) var entries: [Entry] = []

    /// - Returns: whether a new entry was made.
    @discardableResult
    mutating func add(_ count: Int, for clientID: String, _ reason: DiscardReason) -> Bool {
        let known: Int? = self.entries.firstIndex {
            $0.reason == reason && ($0.clientID == clientID || $0.clientID.isEmpty)
        }
        if let known {
            self.entries[known].count += count
            return false
        }
        let isNamed: Bool = self.entries.count { $0.reason == reason } < Self.clientsMax
        self.entries.append(Entry(clientID: isNamed ? clientID : "", reason: reason, count: count))
        return true
    }

    /// Returns the newest entry, and resets its count.
    mutating func takeLast() -> Entry? {
        guard let last: Entry = self.entries.last else { return nil }
        self.entries[self.entries.count - 1].count = 0
        return last
    }

    mutating func takeAll() -> [Entry] { exchange(&self.entries, with: []).filter { $0.count > 0 } }
}
