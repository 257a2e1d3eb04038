package import DunlinStorage

/// The keys of a page of the primary's table, to be compared with the same range of a replica.
///
/// Values are not compared, because the times in them refer to the clock of the node that stores them.
package struct ReplicaComparison: Hashable, Sendable {
    package enum Difference: Hashable, Sendable {
        /// The replica lacks a row.
        case missing(StorageKey)
        /// The replica has a row that the primary lacks.
        case surplus(StorageKey)
    }

    /// The tables that are compared. Settings are excluded, because each node has some of its own.
    static let tables = ReplicatedChanges.tables.filter { $0 != .settings }

    /// The position that the replica must have when it is compared.
    package var position: ReplicaPosition
    package var table: StorageTable
    /// The key that precedes the page; nil if the page starts the table.
    package var after: StorageKey?
    package var keys: [StorageKey]
    /// The page ends the table.
    package var isLast: Bool

    /// - Parameter changes: the changes in the frame that carried the comparison.
    /// - Throws: `malformed` if the changes contain anything but keys of the table.
    init(
        _ comparison: ReplicationMessage.Comparison,
        _ changes: [StorageChange],
        at position: ReplicaPosition
    ) throws(LinkError) {
        var keys: [StorageKey] = []
        for change in changes {
            guard case .delete(let key) = change, key.table == comparison.table else {
                throw LinkError(.malformed, "replica comparison contains data other than the table's keys")
            }
            keys.append(key)
        }
        guard comparison.isFirst || !keys.isEmpty else {
            throw LinkError(.malformed, "replica comparison has no starting key")
        }
        self.after = comparison.isFirst ? nil : keys.removeFirst()
        self.position = position
        self.table = comparison.table
        self.keys = keys
        self.isLast = comparison.isLast
    }

    /// How many rows of the replica must be read. At the end of a table, one extra row is read to show whether the
    /// replica has rows after the page.
    package var count: Int { self.keys.count + (self.isLast ? 1 : 0) }

    /// The first difference; nil if there is none.
    ///
    /// - Parameter found: the replica's first `count` keys after `after`, or all of them if there are fewer.
    package func difference(from found: [StorageKey]) -> Difference? {
        for (index, key) in self.keys.enumerated() {
            guard index < found.count else { return .missing(key) }
            guard found[index] == key else {
                return found[index].comes(before: key) ? .surplus(found[index]) : .missing(key)
            }
        }
        return found.count > self.keys.count ? .surplus(found[self.keys.count]) : nil
    }
}

extension StorageKey {
    /// Whether this key precedes another key of the same table in storage order.
    fileprivate func comes(before other: StorageKey) -> Bool {
        if let session = self.session, let otherSession = other.session, session != otherSession {
            return session < otherSession
        }
        return switch (self, other) {
        case (.message(let number), .message(let other)): number < other
        case (.subscription(_, let filter), .subscription(_, let other)): filter.lexicographicallyPrecedes(other)
        case (.delivery(_, let message), .delivery(_, let other)): message < other
        case (.receipt(_, let packetID), .receipt(_, let other)): packetID < other
        default: false
        }
    }

    package var logText: String {
        switch self {
        case .setting(let name): name
        case .session(let number): "session \(number)"
        case .subscription(let session, let filter):
            "session \(session), filter \(String(decoding: filter, as: UTF8.self).debugDescription)"
        case .message(let number): "message \(number)"
        case .delivery(let session, let message): "session \(session), message \(message)"
        case .receipt(let session, let packetID): "session \(session), packet identifier \(packetID)"
        case .will(let session): "session \(session)"
        case .retained(let topic): String(decoding: topic, as: UTF8.self).debugDescription
        }
    }
}
