package import DunlinStorage

/// The keys of a page of an owner's table, to be compared with those that a copy of it has there.
///
/// Values are not compared: times in them are by the clock of the node that has them.
package struct CopyComparison: Hashable, Sendable {
    package enum Difference: Hashable, Sendable {
        /// The copy lacks a value.
        case missing(StorageKey)
        /// It has one that its owner has not.
        case surplus(StorageKey)
    }

    /// The tables that are compared. Of the settings each node has some of its own.
    static let tables = CopiedChanges.tables.filter { $0 != .settings }

    /// How much of the owner's storage the copy must have when it is compared.
    package var position: CopyPosition
    package var table: StorageTable
    /// The key before the page; nil if the table begins with it.
    package var after: StorageKey?
    package var keys: [StorageKey]
    /// The table ends with the page.
    package var isLast: Bool

    /// - Parameter changes: those of the frame.
    /// - Throws: `malformed` if they are anything but keys of the table.
    init(
        _ comparison: BatchCopy.Comparison,
        _ changes: [StorageChange],
        at position: CopyPosition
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

    /// So many values of the copy must be looked at. At the end of a table there must be none behind the page.
    package var count: Int { self.keys.count + (self.isLast ? 1 : 0) }

    /// The first difference; nil if there is none.
    ///
    /// - Parameter found: the first `count` keys that the copy has behind `after`, or all if there are fewer.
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
    /// Whether storages give it before another key of the same table.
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

    /// For the log.
    package var words: String {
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
