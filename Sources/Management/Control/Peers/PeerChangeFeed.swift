/// Tracks which changes to a list a node still has to send to each peer. This type performs no I/O and reads no clock.
///
/// After `restart`, a peer gets the whole list and then only changes, in pages. Changes to the same key are combined
/// until they are taken, so a backlog has at most one entry for each key. Pages are not kept: if one may have been lost,
/// the caller restarts the peer.
package struct PeerChangeFeed<Key: Hashable & Sendable, Value: Sendable>: Sendable {
    package struct Page: Sendable {
        package let peer: String
        /// Whether the page begins a new list, which replaces the one that the peer has.
        package let isFirst: Bool
        package var changed: [Key: Value] = [:]
        package var removed: [Key] = []
    }

    private struct Backlog: Sendable {
        var isFirst: Bool = true
        /// Whether the peer gets a page even without changes.
        var needsPage: Bool = true
        /// Nil for an entry that was removed.
        var changes: [Key: Value?]
    }

    private let pageSize: Int
    private var entries: [Key: Value] = [:]
    private var backlogs: [String: Backlog] = [:]

    package init(pageSize: Int) {
        self.pageSize = pageSize
    }

    package subscript(key: Key) -> Value? { self.entries[key] }

    /// - Parameter value: nil to remove the entry.
    /// - Parameter isFinal: whether the entry leaves the list with this value, so that a later restart omits it.
    package mutating func update(_ key: Key, to value: Value?, isFinal: Bool = false) {
        self.entries[key] = isFinal ? nil : value
        for peer in Array(self.backlogs.keys) { self.backlogs[peer]?.changes.updateValue(value, forKey: key) }
    }

    /// Gives each peer a page even if the list has not changed, for state that the caller sends with every page.
    package mutating func notifyAll() {
        for peer in Array(self.backlogs.keys) { self.backlogs[peer]?.needsPage = true }
    }

    /// Queues the whole list for a peer. Call this when the peer's link is new or a page may have been lost.
    ///
    /// - Parameter extra: entries to send as well. They take precedence over those in the list.
    package mutating func restart(for peer: String, adding extra: [(Key, Value)] = []) {
        let all = self.entries.merging(extra) { $1 }
        self.backlogs[peer] = Backlog(changes: all.mapValues { Optional($0) })
    }

    /// Stops producing pages for a peer until `restart` is called.
    package mutating func suspend(for peer: String) { self.backlogs[peer] = nil }

    /// Removes the next page of each peer that needs one, in the order of the peers' names.
    package mutating func takePages() -> [Page] {
        var pages: [Page] = []
        for peer in self.backlogs.keys.sorted() {
            // Taking the backlog out of the dictionary avoids a copy of its changes.
            guard var backlog = self.backlogs.removeValue(forKey: peer) else { continue }
            if backlog.needsPage || !backlog.changes.isEmpty {
                var page = Page(peer: peer, isFirst: backlog.isFirst)
                let changes = Array(backlog.changes.prefix(self.pageSize))
                for (key, value) in changes {
                    backlog.changes.removeValue(forKey: key)
                    if let value { page.changed[key] = value } else { page.removed.append(key) }
                }
                pages.append(page)
            }
            self.backlogs[peer] = Backlog(isFirst: false, needsPage: false, changes: backlog.changes)
        }
        return pages
    }
}
