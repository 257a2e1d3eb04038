import NIOCore
import TestSupport
import Testing

@testable import Cluster
@testable import DunlinClusterCore

@Suite("Subscription tables and their replicas on peers")
struct TableTests {
    private func change(_ filter: String, _ qos: UInt8?) -> TableChange {
        TableChange(filter: Array(filter.utf8), interest: qos)
    }

    @Test("a subscription table's digest depends on its entries, but not on the order in which they were changed")
    func digests() {
        // An entry's hash is FNV-1a over its filter and interest, passed through the finalizer of MurmurHash3.
        #expect(TableDigest.hash(filter: [0x61], interest: 1) != TableDigest.hash(filter: [0x61], interest: 2))
        var one = OwnTable()
        var other = OwnTable()
        one.apply([self.change("a", 1), self.change("b", 2), self.change("a", 0)])
        other.apply([self.change("c", 1), self.change("b", 2), self.change("c", nil), self.change("a", 0)])
        #expect(one.digest == other.digest)
        #expect(one.count == 2)
        one.apply([self.change("a", nil), self.change("b", nil)])
        #expect(one.digest == 0)
        let group = Array("$share/g/a/+".utf8)
        other.apply([self.change("a", nil), self.change("b", nil)])
        for members in [3, 5, 1 << 20] as [UInt32] {
            one.apply([TableChange(filter: group, interest: 2, members: members)])
            #expect(one.digest == TableDigest.hash(filter: group, interest: 2, members: members))
            #expect(one.all == [TableChange(filter: group, interest: 2, members: members)])
        }
        #expect(one.digest != TableDigest.hash(filter: group, interest: 2, members: 5))
        one.apply([TableChange(filter: group, interest: nil)])
        #expect(one.digest == other.digest)
    }

    @Test(
        "a peer gets a snapshot of a subscription table if the changes that it missed no longer fit in the change log"
    )
    func log() {
        for (filterBytes, retained) in [(10, 100), (1_000, 20)] {
            var origin = OwnTable(logMax: 100, logBytesMax: 20_000)
            for number in 0..<1_000 {
                let name = Array("\(number)".utf8)
                let filter = name + Array(repeating: UInt8(ascii: "f"), count: filterBytes - name.count)
                origin.apply([TableChange(filter: filter, interest: 1)])
                origin.apply([TableChange(filter: filter, interest: nil)])
                let last = origin.sequence
                if last > retained {
                    guard case .changes(_, let changes) = origin.catchUp(after: last - UInt64(retained), bytesMax: .max)
                    else {
                        Issue.record("\(retained) changes before \(last) are gone")
                        return
                    }
                    #expect(changes.count == retained)
                }
                if last > 2 * retained + 2 {
                    #expect(origin.catchUp(after: last - UInt64(2 * retained + 2), bytesMax: .max) == .snapshot)
                }
            }
            #expect(origin.digest == 0 && origin.count == 0)
        }
    }

    @Test(
        "a subscription table's log keeps at least 1024 changes, and at least as many as the table has entries",
        arguments: [10, 5_000]
    )
    func logLength(size: Int) {
        var origin = OwnTable()
        origin.apply((0..<size).map { TableChange(filter: Array("f/\($0)".utf8), interest: 1) })
        for number in 0..<30_000 { origin.apply([TableChange(filter: Array("f/0".utf8), interest: UInt8(number % 2))]) }
        let retained = UInt64(max(size, 1_024))
        #expect(origin.catchUp(after: origin.sequence - retained, bytesMax: .max) != .snapshot)
        #expect(origin.catchUp(after: origin.sequence - 2 * retained - 1, bytesMax: .max) == .snapshot)
    }

    /// One table and its replica on a peer, with broken connections, lost frames and heartbeats.
    private struct Run {
        var generator: SplitMix64
        var origin = OwnTable(logMax: 32)
        var replica = PeerTable()
        var routes: [[UInt8]: UInt8] = [:]
        var cursor: UInt64 = 0
        var snapshot: SnapshotCursor?

        mutating func change() {
            let count = Int.random(in: 1...12, using: &self.generator)
            self.origin.apply(
                (0..<count).map { _ in
                    let filter = Array("f/\(Int.random(in: 0..<40, using: &self.generator))".utf8)
                    let qos: UInt8? =
                        Int.random(in: 0..<3, using: &self.generator) == 0
                        ? nil : UInt8.random(in: 0...2, using: &self.generator)
                    return TableChange(filter: filter, interest: qos)
                }
            )
        }

        /// Sends one frame. With `losing` the frame is lost, which a real connection would not allow.
        mutating func send(losing: Bool) throws {
            if self.snapshot == nil {
                switch self.origin.catchUp(after: self.cursor, bytesMax: 60) {
                case .upToDate: break
                case .changes(let first, let changes):
                    self.cursor = first + UInt64(changes.count) - 1
                    if !losing { try self.perform(self.replica.onDelta(firstSequence: first, changes)) }
                case .snapshot: self.startSnapshot()
                }
            } else if let frame = self.snapshot?.next() {
                switch frame {
                case .snapshotBegin(let sequence, let count):
                    try self.replica.onSnapshotBegin(sequence: sequence, count: count)
                case .snapshotEntries(let entries): try self.replica.onSnapshotEntries(entries)
                case .snapshotEnd(let digest):
                    try self.perform(self.replica.onSnapshotEnd(digest: digest))
                    self.snapshot = nil
                default: Issue.record("a snapshot of \(frame)")
                }
            }
        }

        mutating func startSnapshot() {
            guard self.snapshot == nil else { return }
            self.snapshot = SnapshotCursor(
                sequence: self.origin.sequence,
                digest: self.origin.digest,
                entries: self.origin.all
            )
            self.cursor = self.origin.sequence
        }

        mutating func heartbeat() throws {
            guard self.cursor == self.origin.sequence else { return }
            try self.perform(self.replica.onHeartbeat(sequence: self.origin.sequence, digest: self.origin.digest))
        }

        mutating func reconnect() {
            self.replica.onDisconnected()
            self.snapshot = nil
            self.cursor = self.replica.sequence
        }

        private mutating func perform(_ outcome: PeerTable.Outcome) throws {
            switch outcome {
            case .nothing: break
            case .snapshotWanted: self.startSnapshot()
            case .changed(let changes): for change in changes { self.routes[change.filter] = change.interest }
            case .replaced(let all):
                self.routes = Dictionary(
                    uniqueKeysWithValues: all.compactMap { change in change.interest.map { (change.filter, $0) } }
                )
            }
        }
    }

    @Test(
        "a peer's copy of a subscription table converges on the original despite lost deltas and reconnects",
        arguments: 1...40
    )
    func convergence(seed: Int) throws {
        var run = Run(generator: SplitMix64(seed: UInt64(seed)))
        for _ in 0..<500 {
            switch Int.random(in: 0..<10, using: &run.generator) {
            case 0..<3: run.change()
            case 3..<8: try run.send(losing: Int.random(in: 0..<20, using: &run.generator) == 0)
            case 8: try run.heartbeat()
            default: run.reconnect()
            }
        }
        // The faults stop. A heartbeat shows the difference, and a snapshot repairs it.
        for _ in 0..<200 { try run.send(losing: false) }
        try run.heartbeat()
        for _ in 0..<200 { try run.send(losing: false) }
        #expect(run.replica.digest == run.origin.digest)
        #expect(run.replica.sequence == run.origin.sequence)
        let expected = run.origin.all.compactMap { change in change.interest.map { (change.filter, $0) } }
        #expect(run.routes == Dictionary(uniqueKeysWithValues: expected))
    }

    @Test("a gap in a subscription table's deltas causes one snapshot request, and a repeated delta changes nothing")
    func gap() throws {
        var table = PeerTable()
        #expect(try table.onDelta(firstSequence: 1, [self.change("a", 1)]) == .changed([self.change("a", 1)]))
        #expect(try table.onDelta(firstSequence: 1, [self.change("a", 1)]) == .nothing)
        #expect(
            try table.onDelta(firstSequence: 1, [self.change("a", 1), self.change("b", 0)])
                == .changed([self.change("b", 0)])
        )
        #expect(try table.onDelta(firstSequence: 4, [self.change("d", 1)]) == .snapshotWanted)
        #expect(try table.onDelta(firstSequence: 5, [self.change("e", 1)]) == .nothing)
        #expect(table.sequence == 2)
    }

    @Test(
        "a peer rejects a subscription table snapshot with a wrong digest or entry count, and keeps its previous copy"
    )
    func badSnapshot() throws {
        var table = PeerTable()
        _ = try table.onDelta(firstSequence: 1, [self.change("a", 1)])
        try table.onSnapshotBegin(sequence: 9, count: 1)
        #expect(throws: LinkError.self) { try table.onDelta(firstSequence: 2, [self.change("b", 1)]) }
        try table.onSnapshotEntries([self.change("z", 1)])
        #expect(throws: LinkError.self) { try table.onSnapshotEnd(digest: 1) }
        #expect(table.all == [self.change("a", 1)])
        #expect(throws: LinkError.self) { try table.onSnapshotEntries([]) }
        try table.onSnapshotBegin(sequence: 9, count: 0)
        #expect(throws: LinkError.self) { try table.onSnapshotEntries([self.change("z", 1)]) }
    }

    @Test("a node requests a peer's retained messages when their digests first differ, and again only after a delay")
    func retainedGracePeriod() {
        var sync = RetainedSync()
        var requested = [sync.onHeartbeat(peerDigest: 1, ownDigest: 2)]
        #expect(requested == [true])
        sync.onLastRecords()
        requested = []
        for _ in 0..<9 {
            let requests = sync.onHeartbeat(peerDigest: 1, ownDigest: 2)
            if requests { sync.onLastRecords() }
            requested.append(requests)
        }
        #expect(requested == [false, false, true, false, false, false, false, false, true])
        sync.onDisconnected()
        let requestsAgain = [(3, 3), (3, 4)].map { sync.onHeartbeat(peerDigest: $0, ownDigest: $1) }
        #expect(requestsAgain == [false, false])
        #expect(RetainedSync.differingBuckets(own: [1, 2, 3], theirs: [1, 0, 0]) == [1, 2])
    }

    @Test("a node does not request a peer's retained messages again while still sending retained messages to that peer")
    func retainedEcho() {
        var sync = RetainedSync()
        let requested = (0..<13).filter { heartbeat in
            defer { sync.onLastRecords() }
            return sync.onHeartbeat(peerDigest: 1, ownDigest: 2, isSending: heartbeat < 10)
        }
        #expect(requested == [0, 12])
    }
}
