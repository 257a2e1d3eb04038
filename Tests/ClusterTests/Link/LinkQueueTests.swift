import NIOCore
import TestSupport
import Testing

@testable import Cluster
@testable import DunlinClusterCore

@Suite("The queue of a link")
struct LinkQueueTests {
    /// Runs a sender and a receiver over connections that break at random points and lose everything in flight.
    private struct Run {
        var generator: SplitMix64
        var sender = LinkSender(stream: 1, limits: .init(batchBytes: 200))
        var receiver = LinkReceiver()
        var inFlight: [RecordBatch] = []
        var acknowledgements: [UInt64] = []
        /// The first sequence numbers of the batches that have been received but not yet stored.
        var unstored: [(first: UInt64, stream: UInt64)] = []
        var isConnected = false
        var produced: UInt64 = 0
        var arrived: [(number: UInt64, qos: UInt8)] = []
        var sequencedProduced: [UInt64] = []

        mutating func step() throws {
            switch Int.random(in: 0..<10, using: &self.generator) {
            case 0..<3: try self.produce()
            case 3..<5: if self.isConnected, let batch = self.sender.next() { self.inFlight.append(batch) }
            case 5..<6: try self.deliver()
            case 6..<7: self.store()
            case 7..<9: try self.acknowledge()
            default: if Int.random(in: 0..<4, using: &self.generator) == 0 { try self.reset() }
            }
        }

        private mutating func produce() throws {
            var records = ByteBuffer()
            for _ in 0..<Int.random(in: 1...20, using: &self.generator) {
                let qos = UInt8.random(in: 0...2, using: &self.generator)
                TestRecord.append(number: self.produced, qos: qos, to: &records)
                if qos > 0 { self.sequencedProduced.append(self.produced) }
                self.produced += 1
            }
            try self.sender.enqueue(records)
        }

        mutating func deliver() throws {
            guard !self.inFlight.isEmpty else { return }
            let batch = self.inFlight.removeFirst()
            if batch.sequenced == 0 {
                self.arrived += TestRecord.numbers(in: batch)
            } else if try self.receiver.onBatch(sequenced: batch.sequenced) == .take {
                self.arrived += TestRecord.numbers(in: batch)
                // While a batch waits to be stored, all later ones wait too.
                if !self.unstored.isEmpty || Bool.random(using: &self.generator) {
                    let first = self.receiver.highest + 1 - UInt64(batch.sequenced)
                    self.receiver.onStoring(first: first)
                    self.unstored.append((first, self.receiver.stream))
                }
            }
            self.acknowledgements.append(self.receiver.acknowledgeable)
        }

        mutating func store() {
            guard !self.unstored.isEmpty else { return }
            let (first, stream) = self.unstored.removeFirst()
            self.receiver.onStored(first: first, stream: stream)
            if self.isConnected { self.acknowledgements.append(self.receiver.acknowledgeable) }
        }

        /// The number of sequenced records that the receiver has stored.
        var safe: UInt64 { self.unstored.first.map { $0.first - 1 } ?? self.receiver.highest }

        mutating func acknowledge() throws {
            guard !self.acknowledgements.isEmpty else { return }
            try self.sender.onAcknowledged(self.acknowledgements.removeFirst())
        }

        mutating func reset() throws {
            if self.isConnected { self.sender.onDisconnected() }
            self.inFlight = []
            self.acknowledgements = []
            // Sometimes the hello arrives but its response is lost.
            guard let highest = self.receiver.onHello(stream: self.sender.stream) else { return }
            self.isConnected = Int.random(in: 0..<3, using: &self.generator) > 0
            guard self.isConnected else { return }
            try self.receiver.onPosition(nextSequence: try self.sender.onConnected(peerSequence: highest))
        }

        mutating func finish() throws {
            repeat { try self.reset() } while !self.isConnected
            try self.receiver.onHeartbeat(sequence: self.receiver.acknowledgeable)
            while let batch = self.sender.next() { self.inFlight.append(batch) }
            while !self.inFlight.isEmpty { try self.deliver() }
            try self.receiver.onHeartbeat(sequence: self.sender.lastSentSequence)
            while !self.unstored.isEmpty { self.store() }
            while !self.acknowledgements.isEmpty { try self.acknowledge() }
        }
    }

    @Test(
        "a link delivers each QoS 1 and 2 message once and in order, no matter when its connection breaks",
        arguments: TestEnvironment.scaled(1...4, full: 1...40)
    )
    func resets(seed: Int) throws {
        var run = Run(generator: SplitMix64(seed: UInt64(seed)))
        for _ in 0..<2_000 {
            try run.step()
            // One expectation for each record would take most of the test's time.
            if run.sender.finished > run.safe { Issue.record("\(run.sender.finished) are finished, \(run.safe) safe") }
        }
        run.inFlight = run.isConnected ? run.inFlight : []
        try run.finish()
        #expect(run.arrived.filter { $0.qos > 0 }.map(\.number) == run.sequencedProduced)
        // QoS 0 may be lost with a connection, but is never duplicated or reordered.
        let all = run.arrived.map(\.number)
        #expect(zip(all, all.dropFirst()).allSatisfy { $0 < $1 })
        #expect(run.sender.messages == 0)
        #expect(run.sender.bytes == 0)
        #expect(run.sender.finished == UInt64(run.sequencedProduced.count))
    }

    @Test(
        "a congested link queue drops its oldest QoS 0 messages but no QoS 1 messages"
    )
    func bounds() throws {
        var sender = LinkSender(stream: 1, limits: .init(bytesMax: 1_000_000, messagesMax: 100, batchBytes: 26))
        _ = try sender.onConnected(peerSequence: 0)
        for number in 0..<30 {
            try sender.enqueue(TestRecord.batch([(UInt64(number), 0)]).records)
            try sender.enqueue(TestRecord.batch([(UInt64(number), 1)]).records)
        }
        #expect(sender.isCongested)
        let dropped = sender.counters.droppedAtMostOnce
        #expect(dropped >= 10 && dropped <= 20)
        #expect(sender.counters.lost == 0)
        var numbers: [(number: UInt64, qos: UInt8)] = []
        while let batch = sender.next() { numbers += TestRecord.numbers(in: batch) }
        #expect(numbers.filter { $0.qos == 1 }.map(\.number) == Array(0..<30))
        #expect(numbers.filter { $0.qos == 0 }.map(\.number) == Array(dropped..<30))
        #expect(sender.isCongested)
        try sender.onAcknowledged(5)
        #expect(!sender.isCongested)
    }

    @Test("beyond its hard limit, a link queue drops new QoS 1 messages and counts them as lost")
    func hardLimit() throws {
        var sender = LinkSender(stream: 1, limits: .init(messagesMax: 10))
        for number in 0..<15 { try sender.enqueue(TestRecord.batch([(UInt64(number), 1)]).records) }
        #expect(sender.messages == 10)
        #expect(sender.counters.lost == 5)
        #expect(sender.finished == 0)
        #expect(sender.onPeerLost() == 10)
        #expect(sender.finished == 15)
        #expect(sender.messages == 0 && sender.bytes == 0 && sender.counters.lost == 15)
    }

    @Test("a link drops and counts a message above the peer's size limit, and keeps the other messages of the batch")
    func oversized() throws {
        var sender = LinkSender(stream: 1, limits: .init(recordBytesMax: 100))
        var records = TestRecord.batch([(1, 1)]).records
        TestRecord.append(qos: 1, payload: Array(repeating: 0, count: 200), to: &records)
        TestRecord.append(number: 2, qos: 1, to: &records)
        try sender.enqueue(records)
        #expect(sender.counters.oversized == 1)
        #expect(sender.messages == 2)
    }

    @Test("a link's sender reports an error if the peer claims to have received a message that was not sent yet")
    func impossibleAcknowledgements() throws {
        var sender = LinkSender(stream: 1)
        try sender.enqueue(TestRecord.batch([(1, 1), (2, 1)]).records)
        _ = try sender.onConnected(peerSequence: 0)
        #expect(throws: LinkError.self) { try sender.onAcknowledged(1) }
        _ = sender.next()
        try sender.onAcknowledged(1)
        #expect(sender.messages == 2)
        #expect(throws: LinkError.self) { try sender.onAcknowledged(3) }
        sender.onDisconnected()
        #expect(throws: LinkError.self) { try sender.onConnected(peerSequence: 3) }
    }

    @Test("a restarted link stream keeps its queued messages and renumbers them from 1")
    func restart() throws {
        var sender = LinkSender(stream: 1)
        var receiver = LinkReceiver()
        try sender.enqueue(TestRecord.batch([(1, 1), (2, 1)]).records)
        _ = try sender.onConnected(peerSequence: 0)
        _ = sender.next()
        sender.restart(stream: 2)
        #expect(receiver.onHello(stream: 2) == 0)
        #expect(try sender.onConnected(peerSequence: 0) == 1)
        #expect(sender.next()?.sequenced == 2)
        #expect(receiver.onHello(stream: 1) == nil)
    }

    @Test("taking share group messages out of an unreachable peer's link queue leaves the sequence numbers unchanged")
    func shares() throws {
        var sender = LinkSender(stream: 1)
        var receiver = LinkReceiver()
        _ = receiver.onHello(stream: 1)
        try receiver.onPosition(nextSequence: try sender.onConnected(peerSequence: 0))
        /// Creates records, of which two thirds are for a share group. Returns all records as `all`, and the share
        /// group's records whose QoS is in `qos` as `taken`.
        func records(_ numbers: ClosedRange<UInt8>, taken qos: Set<UInt8>) -> (all: ByteBuffer, taken: ByteBuffer) {
            var all = ByteBuffer()
            var taken = ByteBuffer()
            for number in numbers {
                guard number % 3 != 0 else {
                    TestRecord.append(number: UInt64(number), qos: number % 2 + 1, to: &all)
                    continue
                }
                var share = ByteBuffer()
                TestRecord.append(qos: number % 3, groups: ["$share/g/t"], payload: [number], to: &share)
                all.writeImmutableBuffer(share)
                if qos.contains(number % 3) { taken.writeBuffer(&share) }
            }
            return (all, taken)
        }
        let sent = records(1...9, taken: [1])
        try sender.enqueue(sent.all)
        let first = sender.next()
        let batch = try #require(first)
        #expect(try receiver.onBatch(sequenced: batch.sequenced) == .take)
        let waiting = records(10...20, taken: [1, 2])
        try sender.enqueue(waiting.all)
        let messages = sender.messages
        sender.onPeerAbsent()
        var expected = sent.taken
        expected.writeImmutableBuffer(waiting.taken)
        #expect(try sender.takeShares(all: false) == expected)
        #expect(try sender.takeShares(all: false).readableBytes == 0)
        var permanently = sender
        #expect(try permanently.takeShares(all: true) == records(1...9, taken: [2]).taken)
        #expect(permanently.onPeerLost() == 6)
        #expect(sender.messages == messages)
        // The peer was only unreachable, and has the first batch.
        #expect(receiver.onHello(stream: 1) == 9)
        try receiver.onPosition(nextSequence: try sender.onConnected(peerSequence: 9))
        let second = sender.next()
        let rest = try #require(second)
        #expect(try RecordWalk.count(rest.records) == rest)
        #expect(try receiver.onBatch(sequenced: rest.sequenced) == .take)
        try receiver.onHeartbeat(sequence: sender.lastSentSequence)
        try sender.onAcknowledged(receiver.acknowledgeable)
        #expect(sender.bytes == 0)
        #expect(sender.messages == 0)
        #expect(sender.finished == sender.taken)
    }

    @Test("a link's receiver rejects a sequence gap, a second start position, and a batch before the start position")
    func receiverErrors() throws {
        var receiver = LinkReceiver()
        #expect(receiver.onHello(stream: 1) == 0)
        #expect(throws: LinkError.self) { try receiver.onBatch(sequenced: 1) }
        try receiver.onPosition(nextSequence: 1)
        #expect(throws: LinkError.self) { try receiver.onPosition(nextSequence: 1) }
        #expect(try receiver.onBatch(sequenced: 4) == .take)
        #expect(throws: LinkError.self) { try receiver.onHeartbeat(sequence: 5) }
        #expect(receiver.onHello(stream: 1) == 4)
        #expect(throws: LinkError.self) { try receiver.onPosition(nextSequence: 6) }
        #expect(receiver.onHello(stream: 1) == 4)
        try receiver.onPosition(nextSequence: 3)
        #expect(try receiver.onBatch(sequenced: 2) == .drop)
        #expect(try receiver.onBatch(sequenced: 1) == .take)
        #expect(receiver.highest == 5)
    }

    @Test("a link flushes a single message at once, but in a burst waits for sixteen messages or one millisecond")
    func flushing() {
        var policy = FlushPolicy()
        let start = NIODeadline.uptimeNanoseconds(1_000_000_000)
        #expect(policy.decide(pending: 0, now: start) == .nothing)
        #expect(policy.decide(pending: 1, now: start) == .now)
        policy.onFlushed(at: start)
        let soon = start + .microseconds(100)
        #expect(policy.decide(pending: 1, now: soon) == .at(start + .milliseconds(1)))
        #expect(policy.decide(pending: 16, now: soon) == .now)
        #expect(policy.decide(pending: 1, now: start + .milliseconds(1)) == .now)
    }

    @Test(
        "a broken link is retried with backoff, and a refused reconnection proves that the peer is dead"
    )
    func reconnecting() {
        var generator = SplitMix64(seed: 1)
        var connector = LinkConnector()
        // There has been no link to the peer yet, so its listener may not be open.
        let early = connector.onDown(.connectionRefused, wasConnected: false, now: .distantPast, using: &generator)
        #expect(!early.isProofOfDeath)
        connector.onUp(isDirect: true, now: .distantPast)
        let lost = connector.onDown(.other, wasConnected: true, now: .distantPast, using: &generator)
        #expect(lost == .init(retryAfter: .zero, isProofOfDeath: false))
        var delays: [TimeAmount] = []
        for _ in 0..<8 {
            let refused = connector.onDown(
                .connectionRefused,
                wasConnected: false,
                now: .distantPast,
                using: &generator
            )
            #expect(refused.isProofOfDeath)
            delays.append(refused.retryAfter)
        }
        #expect(delays[0] >= .milliseconds(25) && delays[0] <= .milliseconds(50))
        #expect(delays[7] >= .milliseconds(250) && delays[7] <= .milliseconds(500))
    }

    @Test("a refused connection is no proof of death after the peer has closed the link gracefully")
    func gracefulClose() {
        var generator = SplitMix64(seed: 1)
        var connector = LinkConnector()
        connector.onUp(isDirect: true, now: .distantPast)
        let closed = connector.onDown(.peerStopping, wasConnected: true, now: .distantPast, using: &generator)
        #expect(!closed.isProofOfDeath)
        let refused = connector.onDown(.connectionRefused, wasConnected: false, now: .distantPast, using: &generator)
        #expect(!refused.isProofOfDeath)
    }

    @Test("control messages do not count towards a link queue's byte limit")
    func controlBytes() throws {
        var sender = LinkSender(stream: 1, limits: .init(bytesMax: 4_000))
        for _ in 0..<4 { sender.enqueue(control: ByteBuffer(repeating: 1, count: 10_000)) }
        #expect(sender.bytes == 0)
        var records = ByteBuffer()
        for number in 0..<20 as Range<UInt64> { TestRecord.append(number: number, qos: 1, to: &records) }
        try sender.enqueue(records)
        #expect(!sender.isCongested && sender.counters.lost == 0)
        _ = try sender.onConnected(peerSequence: 0)
        var last: UInt64 = 0
        while let batch = sender.next() { last += UInt64(batch.sequenced) }
        #expect(last == 24)
        try sender.onAcknowledged(last)
        #expect(sender.bytes == 0 && sender.messages == 0)
    }

    @Test("when a peer is declared dead, its link queue replaces transient control messages with placeholders")
    func lasts() throws {
        var sender = LinkSender(stream: 1)
        _ = try sender.onConnected(peerSequence: 0)
        sender.enqueue(control: ByteBuffer(string: "over"))
        sender.enqueue(control: ByteBuffer(string: "lasting"), isLasting: true)
        _ = sender.next()
        sender.onPeerAbsent()
        sender.enqueue(control: ByteBuffer(string: "said meanwhile"), isLasting: true)
        #expect(sender.lastingControls.map { String(buffer: $0) } == ["lasting", "said meanwhile"])
        #expect(try sender.onConnected(peerSequence: 0) == 1)
        var sent: [ByteBuffer] = []
        while let batch = sender.next() { sent.append(batch.records) }
        #expect(
            sent == [RecordBatch.voidControl, ByteBuffer(string: "lasting"), ByteBuffer(string: "said meanwhile")]
        )
    }
}
