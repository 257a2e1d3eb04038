import NIOCore
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Jobs and identifier ranges in a queue")
struct JobQueueTests {
    private func append(_ payload: Int, qos: QoS = .atLeastOnce, to log: inout SessionQueue) {
        let number = log.lastMessage + 1
        Array("t\(payload)".utf8).withUnsafeBytes { bytes in
            let empty = UnsafeRawBufferPointer(start: nil, count: 0)
            let message = MessageView(topic: bytes, properties: empty, payload: empty, qos: qos, retain: false)
            log.append(message, SendOptions(qos: qos), storedAs: number)
        }
        log.storedThrough = number
    }

    @Test(
        "removing messages from anywhere in a session's queue keeps the others in order",
        arguments: 0..<20 as Range<UInt64>
    )
    func removal(seed: UInt64) {
        var log = SessionQueue()
        var expected = Array(1...300)
        for number in expected { self.append(number, to: &log) }
        for _ in 0..<(seed % 4 * 5) { log.sendNext { _, _ in true } }
        for round in 0..<10 as Range<UInt64> {
            let removed = expected.filter { StableHash.combine(seed &* 10 &+ round, UInt64($0)) % 5 == 0 }
            var keys = Set(removed.map(UInt64.init))
            log.remove(&keys)
            expected.removeAll(where: removed.contains)
            var topics: [String] = []
            log.forEachUnfinished {
                topics.append(String(decoding: MessageRecord.read($1)?.topic ?? $1.head, as: UTF8.self))
            }
            #expect(keys.isEmpty && topics == expected.map { "t\($0)" })
            #expect(log.waitingCount + log.unfinishedCount == expected.count)
        }
    }

    @Test("packet identifiers wrap within a session's assigned range, and none is in flight twice")
    func wrapping() {
        var log = SessionQueue()
        log.staysInRange = true
        log.lastPacketID = 12_000
        for number in 1...9_000 { self.append(number, qos: .exactlyOnce, to: &log) }
        var sent: [UInt16] = []
        while log.canSend(window: 65_535) {
            log.sendNext { entry, _ in
                sent.append(entry.packetID)
                return true
            }
        }
        #expect(Set(sent).count == sent.count && sent.count > 4_000)
        #expect(sent.allSatisfy { (8_193...12_287).contains($0) && log.find($0) != nil })
    }

    @Test("a queued message is not sent while an earlier one with the same packet identifier is in flight")
    func gap() {
        var log = SessionQueue()
        self.append(1, to: &log)
        log.lastPacketID = 0
        self.append(2, to: &log)
        log.sendNext { _, _ in true }
        let isBlocked = !log.canSend(window: 10)
        _ = log.onAck(1)
        let isFree = log.canSend(window: 10)
        #expect(isBlocked && isFree)
    }

    @Test(
        "after a restart or a failover, each copy of a session uses a different range of packet identifiers",
        arguments: 0..<16 as Range<UInt16>
    )
    func replicas(index: UInt16) {
        let own = IdentifierRange(containing: index << 12)
        var offsets = PacketIDOffsets(seed: UInt64(index))
        let replicas: [PacketIDOffsets.Copy] = [.restarted, .takenBack] + (0...3).map { .promoted(turn: $0) }
        let bases = replicas.map { replica in
            Set((0..<50).map { _ in IdentifierRange(containing: offsets.start(of: replica, after: own)).base })
        }
        let all = Set(bases.joined())
        #expect(all.count == bases.map(\.count).reduce(0, +))
        #expect(!all.contains(own.base) && !all.contains(IdentifierRange.reserved.base))
    }

    @Test(
        "after a failover, a will is delayed by 1.5 keep-alive intervals, but at least 1 and at most 10 minutes",
        arguments: [(0, 600), (5, 60), (60, 90), (400, 600), (65_535, 600)] as [(UInt16, UInt32)]
    )
    func willDelay(keepAlive: UInt16, seconds: UInt32) {
        #expect(ProvisionalSession.failoverSeconds(keepAlive: keepAlive, atMost: 600) == seconds)
    }
}
