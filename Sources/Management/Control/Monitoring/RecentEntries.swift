import Synchronization

/// A thread-safe buffer of recent entries, bounded in count and bytes. Entries are numbered, so that readers can
/// continue where they stopped.
package final class RecentEntries<Entry: Sendable>: Sendable {
    private struct State {
        var entries: [(number: UInt64, bytes: Int, entry: Entry)] = []
        /// The number of evicted entries that are still at the front of `entries`.
        var outdated = 0
        var bytes = 0
        var last: UInt64 = 0
    }

    private let countMax: Int
    private let bytesMax: Int
    private let state = Mutex(State())

    package init(countMax: Int, bytesMax: Int) {
        self.countMax = countMax
        self.bytesMax = bytesMax
    }

    /// - Parameter bytes: the approximate memory that the entry uses.
    package func add(_ entry: Entry, bytes: Int) {
        self.state.withLock { state in
            state.last += 1
            state.bytes += bytes
            state.entries.append((state.last, bytes, entry))
            while state.entries.count - state.outdated > self.countMax || state.bytes > self.bytesMax {
                state.bytes -= state.entries[state.outdated].bytes
                state.outdated += 1
            }
            // Remove evicted entries in batches, because removal moves all remaining ones.
            guard state.outdated > self.countMax / 2 || state.outdated == state.entries.count else { return }
            state.entries.removeFirst(state.outdated)
            state.outdated = 0
        }
    }

    /// Reads the matching entries after a given number, oldest first.
    ///
    /// - Parameters:
    ///   - number: the `next` value of the previous call; nil for the latest entries.
    ///   - limit: the maximum number of entries.
    /// - Returns: the entries, and the number from which to continue.
    package func read(
        after number: UInt64?,
        limit: Int,
        where isWanted: (Entry) -> Bool = { _ in true }
    ) -> (entries: [(number: UInt64, entry: Entry)], next: UInt64) {
        self.state.withLock { state in
            let known = state.entries.dropFirst(state.outdated)
            // A number above `last` is from an earlier process, and is treated like nil.
            if let number, number <= state.last {
                var found: [(UInt64, Entry)] = []
                for entry in known where entry.number > number && isWanted(entry.entry) {
                    guard found.count < limit else { return (found, found.last?.0 ?? number) }
                    found.append((entry.number, entry.entry))
                }
                return (found, state.last)
            }
            var latest: [(UInt64, Entry)] = []
            for entry in known.reversed() where latest.count < limit && isWanted(entry.entry) {
                latest.append((entry.number, entry.entry))
            }
            return (latest.reversed(), state.last)
        }
    }
}
