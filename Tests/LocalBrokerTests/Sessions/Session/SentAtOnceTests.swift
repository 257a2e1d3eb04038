import NIOCore
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Messages that are sent without queueing")
struct SentAtOnceTests {
    private static func send(_ payload: String, _ log: inout SessionQueue, keepsRecord: Bool) -> UInt16 {
        withMessage(payload: payload) {
            log.appendSent($0, SendOptions(qos: .atLeastOnce), storedAs: 0, keepsRecord: keepsRecord)
        }
    }

    private static func queue(_ payload: String, _ log: inout SessionQueue) {
        withMessage(payload: payload) { log.append($0, SendOptions(qos: .atLeastOnce)) }
    }

    @Test("a message bypasses the session queue only if the send window has room and no other message is waiting")
    func waits() {
        var log = SessionQueue()
        #expect(log.canSendAtOnce(window: 1) == true)
        _ = Self.send("1", &log, keepsRecord: true)
        #expect(log.canSendAtOnce(window: 1) == false)
        #expect(log.canSendAtOnce(window: 2) == true)
        var resumed = log
        resumed.onReconnect()
        #expect(resumed.canSendAtOnce(window: 9) == false)
        Self.queue("2", &log)
        #expect(log.canSendAtOnce(window: 9) == false)
    }

    @Test(
        "a session queue's order and message counts stay correct when some messages are sent at once and others wait",
        arguments: 1...20 as ClosedRange<UInt64>
    )
    func mixed(seed: UInt64) {
        var generator = SplitMix64(seed: seed)
        var log = SessionQueue()
        var waiting: [String] = []
        var unfinished: [(id: UInt16, payload: String?)] = []
        for step in 0..<2000 {
            let payload = "\(step)" + String(repeating: "x", count: Int.random(in: 0..<300, using: &generator))
            switch Int.random(in: 0..<9, using: &generator) {
            case 0..<3 where log.canSendAtOnce(window: 8):
                let keepsRecord = Bool.random(using: &generator)
                unfinished.append((Self.send(payload, &log, keepsRecord: keepsRecord), keepsRecord ? payload : nil))
            case 0..<3:
                Self.queue(payload, &log)
                waiting.append(payload)
            case 3:
                if log.dropOldestWaiting() { waiting.removeFirst() }
                log.compact()
            case _ where !unfinished.isEmpty:
                let index = min(Int.random(in: 0..<3, using: &generator), unfinished.count - 1)
                let (id, sent) = unfinished.remove(at: index)
                log.withMessage(receivedBy: .pubAck, id) { #expect(MessageRecord.read($0)?.payloadText == sent) }
                if log.finishFirst(id) == nil { #expect(log.onAck(id) == true) }
                while log.canSend(window: 8) {
                    log.sendNext { entry, _ in
                        unfinished.append((entry.packetID, waiting.removeFirst()))
                        return true
                    }
                }
            default: break
            }
            #expect(log.unfinishedCount == unfinished.count && log.waitingCount == waiting.count)
        }
        for (id, _) in unfinished { #expect(log.onAck(id) == true) }
        while log.dropOldestWaiting() {}
        #expect(log.isEmpty && log.byteCount == 0)
    }

    @Test(
        "an in-flight message always counts towards the queue's size, but is kept in memory only if it may be resent",
        arguments: [(false, "t", false), (true, "t", true), (false, "$share/g/t", true)]
    )
    func memory(isPersistent: Bool, filter: String, isHeld: Bool) async throws {
        try await TestBroker.run { broker in
            let client = try await broker.connect("c", isPersistent: isPersistent)
            try await client.subscribe(filter)
            let payload = String(repeating: "x", count: 10_000)
            try await broker.connect("p").publish("t", payload)
            try await client.expectMessage("t", payload, acknowledges: false)
            let found = try await broker.connection(of: "c") { $0.session?.state.queue }
            let log = try #require(found ?? nil)
            #expect(log.unfinishedCount == 1 && log.byteCount > 10_000)
            #expect((log.records.count > 10_000) == isHeld)
        }
    }
}
