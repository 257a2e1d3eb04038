import LocalBroker
import TestSupport
import Testing

@testable import DunlinControl

private struct PullReplica {
    var directory = Directory()
    var journal: DirectoryJournal
    var random: SplitMix64

    init(_ seed: UInt64) {
        self.journal = DirectoryJournal(process: seed, capacity: 16)
        self.random = SplitMix64(seed: seed)
    }

    mutating func set(_ name: String, filter: String = "a") throws {
        let change = DirectoryChange.setRole(name: name, role: DirectoryRole(read: [filter], write: [], deny: []))
        self.journal.append(try self.directory.apply(change, now: 0, using: &self.random))
    }

    func respond(_ request: DirectorySyncRequest) throws -> DirectorySyncRequest.Response {
        switch request {
        case .changes(let after, let digest):
            self.journal.changes(after: after, digest: digest, in: self.directory, bytesMax: 400)
        case .page(let buckets, let after):
            .page(page: try self.directory.page(buckets: buckets, after: after, bytesMax: 400))
        default: throw ControlFailure("unexpected request")
        }
    }

    /// `onResponse` may change the source between requests.
    @discardableResult
    mutating func pull(
        from source: inout PullReplica,
        after position: DirectorySyncRequest.Position? = nil,
        onResponse: (inout PullReplica, _ count: Int) throws -> Void = { _, _ in }
    ) throws -> (position: DirectorySyncRequest.Position?, requests: Int) {
        var pull = DirectoryPull(after: position, into: self.directory)
        var requests = 0
        while let request = pull.request {
            try pull.onResponse(source.respond(request), directory: self.directory)
            requests += 1
            try onResponse(&source, requests)
        }
        self.journal.append(self.directory.merge(pull.records))
        return (pull.position, requests)
    }
}

@Suite struct DirectoryPullTests {
    @Test("pulling a peer's user directory takes one request if at most one record has changed since the last pull")
    func anIdleExchangeAndASingleChangeEachTakeOneRequest() throws {
        var (source, target) = (PullReplica(1), PullReplica(2))
        for number in 0..<50 { try source.set("r\(number)") }
        try target.pull(from: &source)
        let idle = try target.pull(from: &source)
        try source.set("r1", filter: "b")
        let update = try target.pull(from: &source, after: idle.position)
        #expect(idle.requests == 1 && update.requests == 1)
        #expect(target.directory.digest == source.directory.digest)
    }

    @Test("a paged pull of the user directory includes the changes that are made during the pull")
    func changesDuringAPagedPullAreIncluded() throws {
        var (source, target) = (PullReplica(1), PullReplica(2))
        for number in 0..<50 { try source.set("r\(number)") }
        let result = try target.pull(from: &source) { source, count in
            if count == 2 { for number in 0..<7 { try source.set("late\(number)") } }
        }
        #expect(result.position == source.journal.position)
        #expect(target.directory.digest == source.directory.digest)
    }

    @Test("pulling a peer's user directory misses no records if the peer has restarted since the last pull")
    func aPositionFromAnotherProcessIsIgnored() throws {
        var (source, restored, target) = (PullReplica(1), PullReplica(2), PullReplica(3))
        try source.set("a")
        try restored.set("b")
        let position = try target.pull(from: &source).position
        try target.pull(from: &restored, after: position)
        #expect(target.directory.roleCount == 2)
    }

    @Test(
        "two nodes' user directories converge even if the change journal overflows or a record is larger than a page",
        arguments: 1...5 as ClosedRange<UInt64>
    )
    func pullsConvergeDespiteJournalOverflowAndOversizedRecords(seed: UInt64) throws {
        var random = SplitMix64(seed: seed)
        var (left, right) = (PullReplica(seed + 100), PullReplica(seed + 200))
        var ofLeft: DirectorySyncRequest.Position?
        var ofRight: DirectorySyncRequest.Position?
        for _ in 0..<8 {
            for _ in 0..<random.next() % 40 {
                let name = "r\(random.next() % 30)"
                let filter = String(repeating: "x", count: random.next() % 20 == 0 ? 900 : 1)
                if random.next() % 2 == 0 { try left.set(name, filter: filter) } else { try right.set(name) }
            }
            ofRight = try left.pull(from: &right, after: ofRight).position
            ofLeft = try right.pull(from: &left, after: ofLeft).position
            #expect(left.directory.digests == right.directory.digests)
        }
    }

    @Test("a user directory response with invalid digests or records is rejected")
    func invalidResponsesAreRejected() {
        let position = DirectorySyncRequest.Position(process: 1, sequence: 1)
        let responses: [DirectorySyncRequest.Response] = [
            .digests(digests: [1], position: position), .changes(records: ["AAAA"], position: position, hasMore: false),
        ]
        for response in responses {
            var pull = DirectoryPull(after: nil, into: Directory())
            #expect(throws: (any Error).self) { try pull.onResponse(response, directory: Directory()) }
        }
    }

    @Test("a full user directory response stays within the link's size limit even if its base64 has many slashes")
    func aFullResponseFitsOnALinkDespiteSlashes() throws {
        var source = PullReplica(1)
        let start = source.journal.position
        // In base64, every fourth digit of these bytes is a slash.
        for number in 0..<15 { try source.set("r\(number)", filter: String(repeating: "?", count: 50_000)) }
        let responses: [DirectorySyncRequest.Response] = [
            source.journal.changes(after: start, digest: 0, in: source.directory),
            .page(page: try source.directory.page(buckets: Array(0...255), after: nil)),
        ]
        for response in responses {
            #expect(try ControlMessage.encode(response).count < ControlMessage.peerResponseBytesMax - 100)
        }
    }

    @Test("an unconfirmed user directory change is reported as pending even for members that only a peer knows of")
    func pendingCombinesTheMemberListsOfAllNodes() {
        let local = DirectoryMembers(
            reachable: ["peer", "returned"],
            unreachable: ["dead"],
            remembered: ["absent", "retired"],
            left: ["gone"]
        )
        let remote = DirectoryMembers(reachable: ["gone"], unreachable: ["earlier"], left: ["retired", "returned"])
        let receipts = ["peer": DirectorySyncRequest.Receipt(state: .stored, enforcesUsers: false, members: remote)]
        #expect(local.pending(receipts, isBan: true) == ["absent", "dead", "earlier", "returned"])
        #expect(local.pending(receipts, isBan: false).contains("peer"))
    }
}
