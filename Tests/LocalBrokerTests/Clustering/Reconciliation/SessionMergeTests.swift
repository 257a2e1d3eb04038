import NIOCore
import Protocol
import TestSupport
import Testing

@testable import DunlinStorage
@testable import LocalBroker

@Suite("Ledgers, provisional sessions and merges")
struct SessionMergeTests {
    private let home = SessionHome(node: 7, number: 3)
    private let filter = FilterKey(Array("a/+".utf8))

    private func state(
        _ sequences: [UInt64],
        qos: QoS = .atLeastOnce,
        stream: UInt64 = 1,
        group: String? = nil
    ) -> SessionState {
        var state = SessionState()
        var share: UInt16 = 0
        if let group { share = state.shares.assign(Array(group.utf8)) ?? 0 }
        for sequence in sequences {
            withMessage { (message: MessageView) -> Void in
                var message: MessageView = message
                message.id = MessageID(stream: stream, sequence: sequence)
                state.queue.append(message, SendOptions(qos: qos, share: share))
            }
        }
        return state
    }

    private func sequences(_ log: SessionQueue) -> [UInt64] {
        var found: [UInt64] = []
        log.forEachUnfinished { _, record in
            if let message = MessageRecord.read(record) { found.append(message.id.sequence) }
        }
        return found
    }

    // MARK: Merging

    @Test("a subscription that a session merge adds keeps its start position, so it does not cover earlier messages")
    func subscriptionStarts() {
        let held = HeldSubscription(options: SubscriptionOptions(qos: 2), identifier: 0)
        let added = FilterKey(Array("b".utf8))
        var own = SessionState()
        own.subscriptions[self.filter] = held
        own.subscriptionStarts.restart(after: 2)
        var other = own
        other.subscriptions[added] = held
        other.subscriptionStarts.restart(after: 5)
        _ = own.merge(other)
        #expect(own.subscriptionStarts.precede(message: 5, matching: [self.filter]))
        #expect(!own.subscriptionStarts.precede(message: 5, matching: [added]))
        #expect(own.subscriptionStarts.precede(message: 6, matching: [added]))
    }

    @Test("a session's ledger treats restored messages as possibly sent, even if they are only in storage")
    func restoredTail() {
        var log = SessionQueue()
        for id: UInt16 in [10, 20] {
            log.restoreInTail(
                Stored.Delivery(
                    session: 1,
                    message: UInt64(id),
                    qos: 2,
                    packetID: id,
                    isReceived: false,
                    retain: false,
                    share: 0,
                    identifier: 0,
                    size: 1
                )
            )
        }
        let ids: [UInt16] = [9, 10, 20, 21]
        let decisions = ids.map(SessionLedger(restoring: log).mayHaveSent)
        #expect(decisions == [false, true, true, false])
    }

    @Test("a session merge adds each message from the other copy once, unless it is already queued or acknowledged")
    func model() {
        let all: [UInt64] = Array(UInt64(1)...40)
        for seed in UInt64(0)..<30 {
            var random = SplitMix64(seed: seed)
            var parts: [[UInt64]] = [[], [], [], [], []]
            for number in all { parts[Int(random.next() % 5)].append(number) }
            var own: SessionState = self.state(parts[0])
            var other: SessionState = self.state(all + all)
            var tail = NumberRuns()
            for number in parts[1] { tail.insert(number, in: 1) }
            for number in parts[2] { own.addToHistory(MessageID(stream: 1, sequence: number)) }
            for number in parts[3] { other.addToHistory(MessageID(stream: 1, sequence: number)) }
            let added: SessionQueue = own.merge(other, tail: tail)
            #expect(self.sequences(added) == parts[4], "seed \(seed)")
            let delivered: NumberRuns = own.history?.all ?? NumberRuns()
            #expect(own.ledger != nil)
            let recorded: [UInt64] = all.filter { delivered.contains($0, in: 1) }
            let expected: [UInt64] = (parts[2] + parts[3]).sorted()
            #expect(recorded == expected, "seed \(seed)")
        }
    }

    @Test("a session merge keeps both deliveries of a message that matched a shared and an ordinary subscription")
    func shares() {
        var own: SessionState = self.state([1])
        let added: SessionQueue = own.merge(self.state([1], group: "$share/g/a/b"))
        #expect(self.sequences(added) == [1])
    }

    @Test(
        "a session merge deduplicates identical messages without IDs only if the other session came from a replica",
        arguments: [false, true]
    )
    func withoutIdentities(isReplica: Bool) {
        var own: SessionState = self.state([0], stream: 0)
        var other: SessionState = own
        if isReplica { other.provisional = ProvisionalSession(original: self.home) }
        let added: SessionQueue = own.merge(other)
        #expect(added.isEmpty == isReplica)
    }

    @Test(
        "after a session merge, the broker must send PUBREL for QoS 2 messages that only the other copy had in flight"
    )
    func releases() {
        var own: SessionState = self.state([1], qos: .exactlyOnce)
        var other: SessionState = self.state([1, 2, 3], qos: .exactlyOnce)
        own.queue.sendNext { _, _ in true }
        for _ in 0..<3 { other.queue.sendNext { _, _ in true } }
        _ = other.queue.onReceived(2, isError: false)
        let added: SessionQueue = own.merge(other)
        #expect(self.sequences(added) == [3])
        #expect(own.occasional.owedReleases.all == [2, 3])
    }

    private func subscriber(after packetID: UInt16) -> SessionState {
        var state = SessionState()
        state.expirySeconds = 60
        state.queue.lastPacketID = packetID
        state.subscriptions[self.filter] = HeldSubscription(options: SubscriptionOptions(rawValue: 2), identifier: 0)
        return state
    }

    private func packetIDs(_ log: SessionQueue) -> [UInt16] { log.entries.map(\.packetID) }

    @Test(
        "a session merge keeps the packet identifier of a QoS 2 message in flight unless it could clash with another",
        arguments: [(UInt16(5_000), false, true), (100, false, false), (5_000, true, false)]
    )
    func carriedIdentifiers(last: UInt16, isBridge: Bool, isCarried: Bool) {
        var own = self.subscriber(after: last)
        var other = self.state([1, 2, 3, 4], qos: .exactlyOnce)
        for _ in 0..<3 { other.queue.sendNext { _, _ in true } }
        _ = other.queue.onReceived(1, isError: false)
        let added = own.merge(other, isBridge: isBridge)
        #expect(self.sequences(added) == [2, 3, 4])
        #expect(self.packetIDs(added) == (isCarried ? [2, 3, 0] : [0, 0, 0]))
        #expect(own.occasional.carriedIdentifiers.all == (isCarried ? [2, 3] : []))
        #expect(own.occasional.owedReleases.all == (isCarried ? [1] : [1, 2, 3]))
    }

    @Test("a message queued in both copies of a merged session keeps the packet identifier with which it was sent")
    func sentByOtherReplica() {
        var own = self.subscriber(after: 5_001)
        own.queue.appendWaiting(of: self.state([1, 2], qos: .exactlyOnce).queue)
        for (index, packetID) in zip(own.queue.entries.indices, [UInt16(5_000), 5_001]) {
            own.queue.entries[index].packetID = packetID
        }
        var other = self.state([1, 2], qos: .exactlyOnce)
        other.queue.sendNext { _, _ in true }
        let added = own.merge(other)
        #expect(self.sequences(added) == [])
        #expect(self.packetIDs(own.queue) == [1, 5_001])
        #expect(own.occasional.carriedIdentifiers.all == [1] && own.occasional.owedReleases.all == [])
    }

    @Test("a QoS 2 message in flight keeps its packet identifier through two session merges")
    func carriedTwice() {
        var sent = self.state([1], qos: .exactlyOnce)
        var rival = self.state([2], qos: .exactlyOnce)
        sent.queue.sendNext { _, _ in true }
        rival.queue.sendNext { _, _ in true }
        var first = self.subscriber(after: 5_000)
        var second = self.subscriber(after: 9_000)
        let once = first.merge(sent)
        first.queue.appendWaiting(of: once)
        let twice = second.merge(first)
        second.queue.appendWaiting(of: twice)
        #expect(self.packetIDs(twice) == [1])
        #expect(second.occasional.carriedIdentifiers.all == [1] && second.occasional.owedReleases.all == [])
        let renumbered = second.merge(rival)
        #expect(self.packetIDs(renumbered) == [0])
        #expect(second.occasional.owedReleases.all == [1])
    }

    @Test("a session merge adds no messages for a subscription that the client has removed")
    func unsubscribed() {
        var own = SessionState()
        own.renewLedger { $0.addUnsubscribed(self.filter) }
        let added: SessionQueue = own.merge(self.state([1]))
        #expect(added.isEmpty)
        #expect(own.settledFilters == [self.filter])
    }

    // MARK: Ledgers

    @Test("a session's ledger records at most 32 nodes and 256 unsubscribed filters")
    func bounds() {
        var older = SessionLedger()
        for number in UInt64(1)...300 {
            older.addHome(SessionHome(node: number, number: 1))
            older.addUnsubscribed(FilterKey(Array("\(number)".utf8)))
        }
        #expect(older.homes.count == 32)
        #expect(older.unsubscribed.count == 256)
        var ledger = SessionLedger()
        ledger.merge(older)
        #expect(ledger.unsubscribed.isEmpty)
        #expect(ledger.mayHaveLived(at: 1) && ledger.mayHaveLived(at: 300))
        #expect(!ledger.mayHaveLived(at: 301))
        ledger.merge(SessionLedger(restoring: SessionQueue()))
        #expect(ledger.mayHaveLived(at: 301))
    }

    @Test(
        "a session's ledger is deleted after two consecutive healthy cluster checks, once its queue is empty",
        arguments: [false, true]
    )
    func sweeps(hasMessage: Bool) throws {
        let broker = try VirtualBroker(.test(), shardCount: 1)
        try broker.connect("client", expiry: 600).breakOff()
        broker.settle()
        let found: Session? = broker.shards[0].sessions[ClientID(text: "client")]
        let session: Session = try #require(found)
        session.state.ledger = SessionLedger()
        if hasMessage { session.state.queue = self.state([1]).queue }
        for isHealthy in [true, false, true] { broker.shards[0].reconciler.sweep(isHealthy: isHealthy) }
        #expect(session.state.ledger != nil)
        broker.shards[0].reconciler.sweep(isHealthy: true)
        let isKept: Bool = session.state.ledger != nil
        #expect(isKept == hasMessage)
        session.state.queue = SessionQueue()
        broker.shards[0].reconciler.sweep(isHealthy: true)
        #expect(session.state.ledger == nil)
    }

    // MARK: Encoding

    @Test("a session image preserves the session's ledger and delivery history, and is rejected if truncated")
    func image() throws {
        func decode(_ bytes: ByteBuffer) -> SessionState? {
            SessionImage.decode(bytes, subscribed: SessionState(), nowMilliseconds: 0)
        }
        var state: SessionState = self.state([5, 6])
        state.queue.lastPacketID = 65_534
        for _ in 0..<2 { state.queue.sendNext { _, _ in true } }
        var ledger = SessionLedger(restoring: state.queue)
        ledger.releasesFirst = true
        ledger.addHome(self.home)
        ledger.addUnsubscribed(self.filter)
        ledger.unidentified.insert(3, in: .max)
        state.addToHistory(MessageID(stream: 1, sequence: 4))
        state.ledger = ledger
        state.provisional = ProvisionalSession(
            original: self.home,
            willPostponedSeconds: 300,
            expiryPostponedSeconds: 9
        )
        let bytes: ByteBuffer = SessionImage.encode(state, nowMilliseconds: 0)
        for length in 0..<bytes.readableBytes {
            var part: ByteBuffer = bytes
            part.moveWriterIndex(to: length)
            #expect(decode(part) == nil, "\(length) bytes")
        }
        let decoded: SessionState = try #require(decode(bytes))
        #expect(self.sequences(decoded.queue) == [5, 6])
        let read: SessionLedger = try #require(decoded.ledger)
        #expect(read.isRestored && read.releasesFirst)
        #expect(read.homes == ledger.homes)
        #expect(read.unsubscribed == ledger.unsubscribed)
        #expect(read.unidentified == ledger.unidentified)
        #expect(decoded.history?.all == state.history?.all)
        let packetIDs: [UInt16] = [65_534, 65_535, 1, 2]
        let sent: [UInt16] = packetIDs.filter { read.mayHaveSent($0) }
        #expect(sent == [65_535, 1])
        #expect(decoded.provisional?.original == self.home)
        #expect(decoded.provisional?.willPostponedSeconds == 300)
        #expect(decoded.provisional?.expiryPostponedSeconds == 9)
    }

    @Test(
        "each kind of session mark keeps its stored form, is replicated, and is ignored if truncated or another client's",
        arguments: ["5 6 300 9 HASH 7 2 40", "5 6 0 9 HASH 7 0 0 1", "1234 HASH", "0 77 HASH"]
    )
    func mark(form: String) throws {
        let client = ClientID(text: "a")
        let value = form.replacing("HASH", with: String(client.withBytes { StableHash.hash($0) }))
        let setting = try #require(SessionMark(value: value, client: client)).setting(session: 4, client: client)
        #expect(setting == Stored.Setting(name: "provisional/4", value: value) && setting.isReplicated)
        #expect(SessionMark(value: value, client: ClientID(text: "b")) == nil)
        #expect(SessionMark(value: String(value.prefix(value.count / 2)), client: client) == nil)
    }

    // MARK: Original sessions

    @Test("a node remembers for a limited time that the original of a provisional session has ended")
    func originals() {
        var here = OriginalSessions()
        var peer = OriginalSessions()
        here.onEnded(self.home)
        let news: [Bool] = [
            peer.onDead(node: 7), peer.onDead(node: 7), peer.onEndedElsewhere(here.ended),
            peer.onEndedElsewhere(here.ended),
        ]
        #expect(news == [true, false, true, false])
        #expect(peer.status(of: self.home, client: ClientID(text: "c")) == .ended)
        #expect(peer.ended.isEmpty)
        peer.age()
        #expect(peer.status(of: self.home, client: ClientID(text: "c")) == .nodeDead)
        for node in UInt64(100)..<164 { _ = peer.onDead(node: node) }
        #expect(peer.status(of: self.home, client: ClientID(text: "c")) == .unknown)
        here.age()
        #expect(here.status(of: self.home, client: ClientID(text: "c")) == .ended)
        here.age()
        #expect(here.status(of: self.home, client: ClientID(text: "c")) == .unknown)
    }
}
