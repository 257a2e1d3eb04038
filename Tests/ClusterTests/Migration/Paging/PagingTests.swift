import NIOCore
import TestSupport
import Testing

@testable import DunlinClusterCore

/// The migration core of node "n", which is linked to the peers "a" and "b". Its first claim has number 1.
private struct PagingNode {
    var core = MigrationCore(name: "n", epoch: 0)
    var now = NIODeadline.uptimeNanoseconds(1_000_000_000)
    var actions: [MigrationCore.Action] = []

    init() {
        for peer in ["a", "b"] {
            self.run { $0.onKnown(peer, epoch: 1, now: $1) }
            self.run { $0.onLinkUp(peer, now: $1) }
        }
    }

    mutating func run(_ event: (inout MigrationCore, NIODeadline) -> [MigrationCore.Action]) {
        self.actions += event(&self.core, self.now)
        self.actions += self.core.pullPages(now: self.now)
    }

    mutating func receive(_ message: MigrationMessage, from peer: String = "a") {
        self.run { $0.onMessage(message, from: peer, now: $1) }
    }

    mutating func wait(_ seconds: Int) {
        for _ in 0..<seconds {
            self.now = self.now + TimeAmount.seconds(1)
            self.run { $0.onTime($1) }
        }
    }

    mutating func connect() {
        self.run { $0.onConnect(clientID: "s", userName: nil, discards: false, epoch: 9, now: $1).actions }
    }

    mutating func storePage(isCaughtUp: Bool) {
        self.receive(.paging(claim: 1, .page(through: 1, isLast: true, isCaughtUp: isCaughtUp, ByteBuffer())))
        self.run { $0.onPageStored(1, source: "a", safeThrough: 0, now: $1) }
    }

    mutating func receiveSubscriptions(epoch: UInt64 = 5, from peer: String = "a") {
        self.receive(.subscriptions(claim: 1, epoch: epoch, isLast: true, laggingPeers: [], ByteBuffer()), from: peer)
    }

    /// Plays some of the steps of a paged migration from "a".
    mutating func play(_ steps: ClosedRange<Int>) {
        for step in steps {
            switch step {
            case 0:
                self.connect()
                self.receive(.paging(claim: 1, .head(epoch: 5, isLast: true, ByteBuffer())))
            case 1: self.receive(.response(claim: 1, .none, epoch: 0), from: "b")
            case 2: self.run { $0.onPagesOpened(1, source: "a", isAccepted: true, now: $1) }
            case 3...6: self.storePage(isCaughtUp: true)
            case 7: self.receiveSubscriptions()
            case 8: self.run { $0.onInstalled(1, source: "a", tableSequence: 1, now: $1) }
            default: self.run { $0.onComplete(1, source: "a", isReadable: true, now: $1) }
            }
        }
    }

    mutating func receiveClaim(epoch: UInt64, discards: Bool = false, isTransfer: Bool = false, from peer: String) {
        var claim = MigrationMessage.Claim(number: 1, epoch: epoch, discards: discards, clientID: "s", userName: nil)
        claim.isTransfer = isTransfer
        self.receive(.claim(claim), from: peer)
    }

    func expect(_ action: MigrationCore.Action, times: Int = 1, at location: SourceLocation = #_sourceLocation) {
        let count = self.actions.count(where: { $0 == action })
        #expect(count == times, sourceLocation: location)
    }
}

@Suite("Paged queue transfers")
struct PagingTests {
    private let key = ClaimKey(destination: "a", number: 1)

    private func source(isTransfer: Bool = false) -> PagingNode {
        var node = PagingNode()
        node.receiveClaim(epoch: 8, isTransfer: isTransfer, from: "a")
        node.run { $0.onFencedForPaging(self.key, epoch: 5, now: $1) }
        return node
    }

    @Test("queue paging messages have fixed encodings, and truncated or invalid ones are rejected")
    func encoding() throws {
        let messages: [(PageMessage, String)] = [
            (.head(epoch: 5, isLast: true, ByteBuffer()), "20 03 00 00 00 00 00 00 00 05 01"),
            (.pull(bytes: 300, safeThrough: 7), "21 03 ac 02 07"),
            (.page(through: 7, isLast: false, isCaughtUp: true, ByteBuffer()), "22 03 07 02"),
            (.progress, "23 03"),
            (.keepAlive, "24 03"),
        ]
        var invalid = ["21 03 ff ff ff 7f 00", "22 03 07 04", "23 03 00"]
        for (content, bytes) in messages {
            let message = MigrationMessage.paging(claim: 3, content)
            let decoded = try MigrationMessage.decode(ByteBuffer(hexadecimal: bytes))
            #expect(message.encode().hexadecimal == bytes)
            #expect(decoded == message)
            invalid.append(String(bytes.dropLast(3)))
        }
        for bytes in invalid {
            #expect(throws: LinkError.self) { try MigrationMessage.decode(ByteBuffer(hexadecimal: bytes)) }
        }
    }

    @Test(
        "a paged queue transfer keeps 200 to 800 ms of data in flight, whatever the link's speed",
        arguments: [25, 250, 2_500]
    )
    func window(bytesPerMillisecond: Int) {
        var window = PageWindow(PagingSettings())
        var milliseconds = 0
        for round in 0..<200 {
            let bytes = window.pageBytes
            let inFlight: Int = min(round + 1, PagePuller.pullsPerSourceMax)
            milliseconds = inFlight * bytes / bytesPerMillisecond
            window.onStored(bytes: bytes, requested: bytes, after: .milliseconds(Int64(milliseconds + 20)))
        }
        #expect((200...800).contains(milliseconds))
    }

    /// Stores 300 pages with four in flight, and returns the mean size of the last 100.
    private func meanPageBytes(_ window: inout PageWindow, bytesPerMillisecond: Int, otherWork: () -> Int) -> Int {
        var sizes = [Int](repeating: window.pageBytes, count: 4)
        for page in 0..<300 {
            let queued: Int = sizes[max(0, page - 3)...page].reduce(0, +)
            let time = TimeAmount.milliseconds(Int64(queued / bytesPerMillisecond + otherWork()))
            window.onStored(bytes: sizes[page], requested: sizes[page], after: time)
            sizes.append(window.pageBytes)
        }
        return sizes.suffix(100).reduce(0, +) / 100
    }

    @Test(
        "a queue transfer still increases its page size if pages are delayed by a busy disk rather than by the link",
        arguments: [700...700, 400...1_000, 3_000...3_500]
    )
    func busyDisk(milliseconds: ClosedRange<Int>) {
        var random = SplitMix64(seed: 1)
        var window = PageWindow(PagingSettings())
        window.onStored(bytes: 8_192, requested: 8_192, after: .milliseconds(10))
        let bytes = self.meanPageBytes(&window, bytesPerMillisecond: 1_000) {
            Int.random(in: milliseconds, using: &random)
        }
        #expect(bytes > 16_000)
        // When the other work ends, the pages must not grow so large that they recreate the delay.
        #expect(self.meanPageBytes(&window, bytesPerMillisecond: 1_000) { 10 } < 400_000)
    }

    @Test("the pages of a queue transfer stay small on a slow link", arguments: [1, 4, 8])
    func slowLink(bytesPerMillisecond: Int) {
        var window = PageWindow(PagingSettings())
        window.onStored(bytes: 2_048, requested: 2_048, after: .milliseconds(Int64(2_048 / bytesPerMillisecond)))
        #expect(self.meanPageBytes(&window, bytesPerMillisecond: bytesPerMillisecond) { 20 } < 4_096)
    }

    @Test("a slow paged queue transfer completes, and requests the session state only after all pages are stored")
    func slowTransfer() {
        var node = PagingNode()
        node.play(0...2)
        node.expect(.send(.paging(claim: 1, .pull(bytes: 8_192, safeThrough: 0)), to: "a"), times: 4)
        for _ in 0..<10 {
            node.wait(9)
            node.storePage(isCaughtUp: false)
        }
        let end = MigrationCore.Action.send(.paging(claim: 1, .pull(bytes: 0, safeThrough: 0)), to: "a")
        node.play(3...5)
        node.expect(end, times: 0)
        node.play(6...9)
        node.expect(end)
        node.wait(5)
        node.expect(.finish(1, sources: ["a"], nil))
    }

    @Test(
        "a stalled or withdrawn queue transfer fails the claim instead of giving the client an empty session",
        arguments: 1...8
    )
    func interruption(step: Int) {
        var stalled = PagingNode()
        stalled.play(0...step)
        var withdrawn = stalled
        stalled.wait(step == 1 ? 60 : 10)
        stalled.expect(.send(.cancelled(claim: 1), to: "a"))
        stalled.expect(.finish(1, sources: [], .unavailable))
        withdrawn.receive(.response(claim: 1, .none, epoch: 1))
        withdrawn.expect(.paging(.drop(1, source: "a", .takenBack)))
        withdrawn.expect(.finish(1, sources: [], .interrupted))
    }

    @Test(
        "if the source dies during a paged queue transfer, the destination drops the pages and abandons the transfer",
        arguments: 1...8
    )
    func death(step: Int) {
        var node = PagingNode()
        node.play(0...step)
        node.run { $0.onPeerAbsent("a", hasReplicas: true, now: $1) }
        node.expect(.paging(.drop(1, source: "a", .sourceUnavailable)))
        #expect(node.core.migratingCount == 1)
        node.receiveSubscriptions()
        node.expect(.finish(1, sources: [], .interrupted))
    }

    @Test(
        "if two nodes have a client's session, only the newer session migrates, whether or not its queue is paged",
        arguments: [true, false]
    )
    func twoHolders(isPagedNewer: Bool) {
        var node = PagingNode()
        node.play(0...0)
        node.receiveSubscriptions(epoch: isPagedNewer ? 4 : 6, from: "b")
        node.expect(.send(.cancelled(claim: 1), to: isPagedNewer ? "b" : "a"))
        node.expect(.paging(.open(1, source: "a", head: ByteBuffer())), times: isPagedNewer ? 1 : 0)
    }

    @Test("a client that moves to a third node during its queue transfer is refused, and the transfer continues")
    func impatientClient() {
        var (source, destination) = (self.source(), PagingNode())
        destination.play(0...3)
        source.receiveClaim(epoch: 10, from: "b")
        destination.receiveClaim(epoch: 10, from: "b")
        source.expect(.send(.response(claim: 1, .refused, epoch: 8), to: "b"))
        destination.expect(.send(.response(claim: 1, .refused, epoch: 9), to: "b"))
        #expect(source.core.migratingCount == 1 && destination.core.migratingCount == 1)
    }

    @Test("keep-alives during a long queue transfer prevent timeouts at the source and at a third node that is waiting")
    func heldClaim() {
        var source = self.source(isTransfer: true)
        var third = PagingNode()
        source.receiveClaim(epoch: 9, from: "b")
        third.connect()
        for _ in 0..<60 {
            source.receive(.paging(claim: 1, .keepAlive))
            third.receive(.paging(claim: 1, .progress))
            source.wait(1)
            third.wait(1)
        }
        source.expect(.send(.paging(claim: 1, .progress), to: "b"), times: 61)
        source.expect(.takeBack(self.key), times: 0)
        #expect(third.core.migratingCount == 1)
        source.wait(15)
        source.expect(.takeBack(self.key))
    }

    @Test(
        "while a migration's source waits for a dead destination's replica, it reports progress to other claimants",
        arguments: [true, false]
    )
    func claimBehindFailedDestination(arrivesFirst: Bool) {
        var node = PagingNode()
        node.receiveClaim(epoch: 8, from: "a")
        node.run { $0.onFenced(self.key, .held(epoch: 5, subscriptions: ByteBuffer()), now: $1) }
        node.receive(.markerRequest(claim: 1, source: "n", tableSequence: 0))
        node.run { $0.onQuiesced(self.key, source: "n", now: $1) }
        for peer in ["a", "b"] { node.receive(.marker(self.key, source: "n"), from: peer) }
        node.run { $0.onCaptured(self.key, ByteBuffer(), now: $1) }
        if arrivesFirst { node.receiveClaim(epoch: 9, from: "b") }
        node.run { $0.onPeerAbsent("a", hasReplicas: true, now: $1) }
        if !arrivesFirst { node.receiveClaim(epoch: 9, from: "b") }
        node.expect(.send(.paging(claim: 1, .progress), to: "b"))
    }

    @Test("a migration's source keeps the session if the paged queue transfer is cancelled", arguments: 0...4)
    func cancellation(cause: Int) {
        var node = self.source()
        node.receive(.paging(claim: 1, .pull(bytes: 1, safeThrough: 0)))
        switch cause {
        case 0: node.receive(.cancelled(claim: 1))
        case 1: node.run { $0.onPeerAbsent("a", hasReplicas: true, now: $1) }
        case 2: node.run { $0.onLocalClaim(self.key, now: $1) }
        case 3: node.receiveClaim(epoch: 9, discards: true, from: "b")
        default: node.receive(.paging(claim: 1, .pull(bytes: 0, safeThrough: 0)))
        }
        node.expect(.takeBack(self.key))
    }

    @Test("queues that migrate to the same peer without paging share one limit on their total size")
    func inlineBudget() {
        var node = PagingNode()
        node.receiveClaim(epoch: 8, from: "a")
        let next = ClaimKey(destination: "a", number: 2)
        var admitted = [node.core.admitsInline(self.key, queuedBytes: 262_000)]
        admitted.append(node.core.admitsInline(next, queuedBytes: 5_000))
        admitted.append(node.core.admitsInline(next, queuedBytes: 4_000))
        #expect(admitted == [true, false, true])
    }
}

struct PageReleaseTests {
    @Test(arguments: [(15, 12, true), (65, 1039, true), (65, 1040, false), (64, nil, false), (65, nil, true)])
    func pagesAreDeletedOnlyIfTheDiskMightFillUp(queuedMiB: Int, freeMiB: Int?, releases: Bool) {
        let core = MigrationCore(name: "n", epoch: 0)
        #expect(core.releasesPages(queuedBytes: queuedMiB << 20, freeBytes: freeMiB.map { $0 << 20 }) == releases)
    }
}
