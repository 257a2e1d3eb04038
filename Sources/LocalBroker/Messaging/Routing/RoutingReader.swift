import Synchronization

/// Records which copy of the routing table a reader is using. The state has its own cache lines, because the reader
/// writes it twice per tick and only the writer reads it.
final class ReaderState: Sendable {
    // There are 128 bytes of padding on both sides, because processors fetch cache lines in pairs.
    private let before: (UInt64, UInt64, UInt64, UInt64, UInt64, UInt64, UInt64, UInt64) = (0, 0, 0, 0, 0, 0, 0, 0)
    private let before2: (UInt64, UInt64, UInt64, UInt64, UInt64, UInt64, UInt64, UInt64) = (0, 0, 0, 0, 0, 0, 0, 0)
    /// 0 while the reader is outside the table, otherwise 1 + the index of the copy that it is in.
    let inside = Atomic<Int>(0)
    private let after: (UInt64, UInt64, UInt64, UInt64, UInt64, UInt64, UInt64, UInt64) = (0, 0, 0, 0, 0, 0, 0, 0)
    private let after2: (UInt64, UInt64, UInt64, UInt64, UInt64, UInt64, UInt64, UInt64) = (0, 0, 0, 0, 0, 0, 0, 0)
}

/// One event loop's access to the routing table.
///
/// The reader enters once per read or tick, so all publishes in that time share the cost of its two atomic stores.
/// Between `enter` and `leave` the table does not change for this reader.
///
/// Owned by the shard's event loop.
package final class RoutingReader {
    private let table: RoutingTable
    private let state: ReaderState
    private var view: RouteTrieView?
    private var copy: Int?

    init(table: RoutingTable, state: ReaderState) {
        self.table = table
        self.state = state
    }

    /// Enters the published copy. Calls must not be nested.
    package func enter() {
        precondition(self.view == nil, "The reader is inside already")
        // Either the writer sees this store, or the reader sees the writer's switch. `RoutingTable` has the proof.
        var copy = self.table.published()
        while true {
            self.state.inside.store(copy + 1, ordering: .sequentiallyConsistent)
            let now = self.table.published()
            if now == copy {
                break
            }
            copy = now
        }
        self.view = self.table.view(ofCopy: copy)
        self.copy = copy
    }

    /// Leaves the table, which invalidates the pointers from `match`. If the writer is waiting for readers, this call
    /// resumes the writer's work, so callbacks of `apply` may run here.
    package func leave() {
        precondition(self.view != nil, "The reader is not inside")
        self.view = nil
        self.copy = nil
        self.state.inside.store(0, ordering: .sequentiallyConsistent)
        self.table.readerLeft()
    }

    /// Readers with the same generation see the same routes to sessions. A table with only one reader does not count
    /// generations. The reader must be inside the table.
    var sessionGeneration: UInt64 {
        guard let copy = self.copy else { preconditionFailure("The reader is not inside") }
        return self.table.sessionGeneration(ofCopy: copy)
    }

    /// Finds the receivers of a topic. The reader must be inside the table, and the topic must be valid: not empty and
    /// without wildcards.
    package func match(topic: UnsafeRawBufferPointer, into matches: inout RouteMatches) {
        guard let view = self.view else {
            preconditionFailure("The reader is not inside")
        }
        guard let base = topic.baseAddress, topic.count > 0 else {
            matches.removeAll()
            return
        }
        matches.collect(view, topic: base, count: topic.count)
    }

    /// The members of a group that `match` has returned. The reader must be inside the table.
    @inline(__always)
    package func members(ofGroup number: UInt32) -> ShareMembers {
        guard let view = self.view else {
            preconditionFailure("The reader is not inside")
        }
        let group = view.groups[Int(number)]
        return ShareMembers(
            present: view.routes(of: group.present),
            offline: view.routes(of: group.offline),
            peers: view.routes(of: group.peers)
        )
    }

    /// The whole filter of a group that `match` has returned. The reader must be inside the table.
    package func filter(ofGroup number: UInt32) -> [UInt8] {
        self.copy.flatMap { self.table.filter(ofGroup: number, inCopy: $0) } ?? []
    }

    /// The number of the group with this whole filter, `$share/…` included; nil if it has no member or the reader is
    /// outside.
    package func group(_ filter: [UInt8]) -> UInt32? {
        self.copy.flatMap { self.table.group(filter, inCopy: $0) }
    }
}

@available(*, unavailable)
extension RoutingReader: Sendable {}
