import NIOCore
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

@Suite("A session's outbound queue")
struct SessionQueueTests {
    private func queue(_ payloads: [String], qos: QoS = .atLeastOnce) -> SessionQueue {
        var queue = SessionQueue()
        for payload in payloads {
            withMessage(payload: payload) { queue.append($0, SendOptions(qos: qos)) }
        }
        return queue
    }

    private func send(_ queue: inout SessionQueue, window: Int = 100) -> [(id: UInt16, payload: String)] {
        var sent: [(id: UInt16, payload: String)] = []
        while queue.canSend(window: window) {
            queue.sendNext { entry, record in
                sent.append((entry.packetID, MessageRecord.read(record)?.payloadText ?? "unreadable"))
                return true
            }
        }
        return sent
    }

    @Test("a session queue sends its messages in order, with consecutive packet identifiers")
    func order() {
        var queue = self.queue(["1", "2", "3"])
        let sent = self.send(&queue)
        #expect(sent.map(\.payload) == ["1", "2", "3"])
        #expect(sent.map(\.id) == [1, 2, 3])
        #expect(queue.waitingCount == 0)
        #expect(queue.unfinishedCount == 3)
    }

    @Test(
        "a session queue stops checking for packet identifier collisions once its in-flight identifiers have no gaps"
    )
    func closedGap() {
        var queue = self.queue((1...8).map(String.init))
        for (offset, packetID) in [1, 2, 7, 8, 9, 10, 11, 12].enumerated() {
            let index = queue.entries.index(queue.entries.startIndex, offsetBy: offset)
            queue.entries[index].packetID = UInt16(packetID)
            queue.entries[index].message = UInt64(offset + 1)
        }
        queue.lastMessage = 8
        #expect(self.send(&queue, window: 5).map(\.id) == [1, 2, 7, 8, 9])
        #expect(queue.onAck(8) == true)
        #expect(queue.onAck(3) == false)
        #expect(self.send(&queue, window: 5).map(\.id) == [10])
        #expect(queue.hasGaps == true)
        #expect(queue.onAck(1) == true)
        #expect(queue.onAck(2) == true)
        #expect(self.send(&queue, window: 5).map(\.id) == [11, 12])
        #expect(queue.hasGaps == false)
    }

    @Test("a queued QoS 0 message is sent in order, without a packet identifier, and needs no acknowledgement")
    func atMostOnce() {
        var queue = self.queue(["1"])
        for (payload, qos) in [("2", QoS.atMostOnce), ("3", .exactlyOnce), ("4", .atMostOnce)] {
            withMessage(payload: payload) { queue.append($0, SendOptions(qos: qos)) }
        }
        #expect(queue.atMostOnce == 2)
        let sent = self.send(&queue)
        #expect(sent.map(\.payload) == ["1", "2", "3", "4"])
        #expect(sent.map(\.id) == [1, 0, 2, 0])
        #expect(queue.atMostOnce == 0 && queue.unfinishedCount == 2)
        #expect(queue.onAck(1) == true)
        #expect(queue.onReceived(2, isError: false) == true)
        #expect(queue.onComplete(2) == true)
        #expect(queue.isEmpty && queue.byteCount == 0)
    }

    @Test("a session queue matches an acknowledgement to the right message when a QoS 0 message precedes it")
    func acknowledgedBehindAtMostOnce() {
        var queue = self.queue(["1"])
        for (payload, qos) in [("2", QoS.atMostOnce), ("3", .exactlyOnce), ("4", .exactlyOnce)] {
            withMessage(payload: payload) { queue.append($0, SendOptions(qos: qos)) }
        }
        #expect(self.send(&queue, window: 2).map(\.payload) == ["1", "2", "3"])
        #expect(queue.onReceived(2, isError: false) == true)
        #expect(queue.onReceived(3, isError: false) == false)
        #expect(queue.onComplete(2) == true)
        #expect(queue.onAck(1) == true)
        #expect(queue.waitingCount == 1 && queue.unfinishedCount == 0)
    }

    @Test("a session queue never has more messages in flight than its send window allows")
    func window() {
        var queue = self.queue(["1", "2", "3"])
        #expect(self.send(&queue, window: 2).count == 2)
        #expect(queue.canSend(window: 2) == false)
        #expect(queue.onAck(1) == true)
        #expect(self.send(&queue, window: 2).map(\.payload) == ["3"])
    }

    @Test("a persistent session's QoS 2 message is not sent until it is stored, and later messages wait behind it")
    func storedThrough() {
        var queue = SessionQueue()
        for (number, qos) in [(UInt64(10), QoS.atLeastOnce), (20, .exactlyOnce), (30, .atLeastOnce)] {
            withMessage(payload: "\(number)") {
                queue.append($0, SendOptions(qos: qos), storedAs: number)
            }
        }
        #expect(self.send(&queue).map(\.payload) == ["10"])
        queue.storedThrough = 20
        #expect(self.send(&queue).map(\.id) == [2, 3])
        #expect(queue.lastMessage == 30)
    }

    @Test("a session queue reports each state change of a stored message once")
    func changes() {
        var queue = SessionQueue()
        for (number, qos) in [(UInt64(10), QoS.atLeastOnce), (20, .exactlyOnce), (30, .atLeastOnce)] {
            withMessage { queue.append($0, SendOptions(qos: qos), storedAs: number) }
        }
        queue.storedThrough = 30
        #expect(!queue.hasChanges)
        _ = self.send(&queue, window: 2)
        #expect(queue.onAck(1) == true)
        #expect(queue.onReceived(2, isError: false) == true)
        #expect(queue.onComplete(2) == true)
        #expect(queue.dropOldestWaiting() == true)
        let changes = queue.changes.map { change in
            switch change {
            case .finished(let message): "finished \(message)"
            case .received(let entry): "received \(entry.message)"
            }
        }
        #expect(changes == ["finished 10", "received 20", "finished 20", "finished 30"])
        queue.forgetChanges()
        #expect(!queue.hasChanges)
        #expect(queue.storedMessages.isEmpty)
    }

    @Test(
        "when dropped messages make packet identifiers wrap around, an identifier still in flight is not reused",
        .enabled(if: TestEnvironment.isFull)
    )
    func gaps() {
        var queue = SessionQueue()
        withMessage { message in
            func append(_ number: UInt64) {
                queue.append(message, SendOptions(qos: .atLeastOnce), storedAs: number)
            }
            append(1)
            #expect(self.send(&queue).map(\.id) == [1])
            for number in 2...65_535 {
                append(UInt64(number))
                #expect(queue.dropOldestWaiting() == true)
            }
            append(65_536)
            #expect(queue.canSend(window: 100) == false)
            #expect(queue.onAck(1) == true)
            #expect(self.send(&queue).map(\.id) == [1])
        }
    }

    @Test("out-of-order PUBACKs free the send window at once, but free memory only after the oldest message's PUBACK")
    func outOfOrder() {
        var queue = self.queue(["1", "2", "3"])
        _ = self.send(&queue)
        #expect(queue.onAck(3) == true)
        #expect(queue.onAck(2) == true)
        #expect(queue.unfinishedCount == 1)
        #expect(!queue.isEmpty)
        #expect(queue.onAck(1) == true)
        #expect(queue.isEmpty)
        #expect(queue.byteCount == 0)
    }

    @Test("a session queue refuses an acknowledgement that has an unknown packet identifier or the wrong packet type")
    func wrongAcknowledgement() {
        var queue = self.queue(["1"])
        #expect(queue.onAck(1) == false)
        _ = self.send(&queue)
        #expect(queue.onAck(2) == false)
        #expect(queue.onReceived(1, isError: false) == false)
        #expect(queue.onComplete(1) == false)
        #expect(queue.onAck(1) == true)
        #expect(queue.onAck(1) == false)
    }

    @Test("given an acknowledgement of the wrong type, a session queue reports which type it expected")
    func kindDue() {
        var queue = self.queue(["1"])
        for payload in ["2", "3", "4"] {
            withMessage(payload: payload) {
                queue.append($0, SendOptions(qos: .exactlyOnce))
            }
        }
        _ = self.send(&queue, window: 3)
        _ = queue.onReceived(3, isError: false)
        let kinds = [AckKind.pubAck, .pubRec, .pubComp]
        #expect(kinds.map { queue.kindDue(insteadOf: $0, 1) } == [nil, .pubAck, .pubAck])
        #expect(kinds.map { queue.kindDue(insteadOf: $0, 2) } == [.pubRec, nil, .pubRec])
        #expect(kinds.map { queue.kindDue(insteadOf: $0, 3) } == [.pubComp, nil, nil], "PUBREC may be repeated")
        #expect(kinds.map { queue.kindDue(insteadOf: $0, 4) } == [nil, nil, nil], "it has not been sent")
        _ = queue.onComplete(3)
        #expect(kinds.map { queue.kindDue(insteadOf: $0, 3) } == [nil, nil, nil], "it is finished")
    }

    @Test("after a reconnect, a session queue expects no acknowledgement for a message that it has not yet resent")
    func kindDueAfterReconnect() {
        var queue = self.queue(["1", "2"])
        _ = self.send(&queue)
        queue.onReconnect()
        #expect(queue.canResend(window: 1) == true)
        queue.resendNext { _, _ in true }
        #expect(queue.kindDue(insteadOf: .pubRec, 1) == .pubAck)
        #expect(queue.kindDue(insteadOf: .pubRec, 2) == nil)
    }

    @Test("an outgoing QoS 2 message is complete after PUBREC and PUBCOMP, or after a PUBREC with an error")
    func qos2() {
        var queue = self.queue(["1", "2"], qos: .exactlyOnce)
        _ = self.send(&queue)
        #expect(queue.onAck(1) == false)
        #expect(queue.onComplete(1) == false)
        #expect(queue.onReceived(1, isError: false) == true)
        #expect(queue.onReceived(1, isError: false) == true, "a repeated PUBREC is answered again")
        #expect(queue.onComplete(1) == true)
        #expect(queue.onReceived(2, isError: true) == true)
        #expect(queue.isEmpty)
    }

    @Test("after a reconnect, unfinished QoS 2 exchanges resume in order, each at the step that it had reached")
    func redelivery() {
        var queue = self.queue(["1", "2", "3", "4"], qos: .exactlyOnce)
        _ = self.send(&queue, window: 3)
        #expect(queue.onReceived(1, isError: false) == true)
        #expect(queue.onReceived(2, isError: true) == true)
        let again = self.sendAgain(&queue)
        #expect(again.map(\.packetID) == [1, 3])
        #expect(again.map(\.state) == [.awaitingComplete, .awaitingReceived])
        #expect(queue.waitingCount == 1)
    }

    private func sendAgain(_ queue: inout SessionQueue, window: Int = 100) -> [SessionQueue.Entry] {
        queue.onReconnect()
        return self.continueSending(&queue, window: window)
    }

    private func continueSending(_ queue: inout SessionQueue, window: Int) -> [SessionQueue.Entry] {
        var again: [SessionQueue.Entry] = []
        while queue.canResend(window: window) {
            queue.resendNext { entry, _ in
                again.append(entry)
                return true
            }
        }
        return again
    }

    @Test("after a reconnect, retransmissions stay within a smaller send window and precede new messages")
    func smallerWindow() {
        var queue = self.queue(["1", "2", "3", "4", "5"])
        _ = self.send(&queue, window: 4)
        #expect(self.sendAgain(&queue, window: 2).map(\.packetID) == [1, 2])
        #expect(queue.canSend(window: 100) == false)
        #expect(queue.onAck(2) == true)
        #expect(self.continueSending(&queue, window: 2).map(\.packetID) == [3])
        #expect(queue.onAck(4) == true, "known from the earlier connection")
        #expect(queue.onAck(1) == true)
        #expect(self.continueSending(&queue, window: 2).isEmpty)
        #expect(self.send(&queue, window: 2).map(\.payload) == ["5"])
        #expect(queue.unfinishedCount == 2)
    }

    @Test("a message that cannot be retransmitted is removed from the queue, and the next message is retransmitted")
    func unsendable() {
        var queue = self.queue(["1", "2"])
        _ = self.send(&queue)
        queue.onReconnect()
        #expect(queue.canResend(window: 1) == true)
        queue.resendNext { _, _ in false }
        #expect(self.continueSending(&queue, window: 1).map(\.packetID) == [2])
        #expect(queue.unfinishedCount == 1)
    }

    @Test("a queued message that could not be sent is not counted as in flight, and the next message is sent")
    func skipped() {
        var queue = self.queue(["1", "2"])
        queue.sendNext { _, _ in false }
        #expect(queue.unfinishedCount == 0)
        #expect(self.send(&queue).map(\.payload) == ["2"])
    }

    @Test("while its oldest message is unacknowledged, a session queue stops sending after 1,024 messages")
    func stuckHead() {
        var queue = self.queue((0..<5000).map { "\($0)" })
        _ = self.send(&queue, window: 10)
        var last = 10
        var first = 2
        while true {
            for id in first...last { _ = queue.onAck(UInt16(id)) }
            let sent = self.send(&queue, window: 10)
            guard let id = sent.last?.id else { break }
            (first, last) = (last + 1, Int(id))
        }
        #expect(last == 1024)
        #expect(queue.onAck(1) == true)
        #expect(self.send(&queue, window: 10).isEmpty == false)
    }

    @Test("a session queue's packet identifiers wrap around from 65535 to 1")
    func wrap() {
        var queue = SessionQueue()
        var last: UInt16 = 0
        for index in 0..<70_000 {
            withMessage(payload: "x") { queue.append($0, SendOptions(qos: .atLeastOnce)) }
            let sent = self.send(&queue)
            #expect(sent.count == 1)
            last = sent[0].id
            #expect(last == UInt16(index % 65_535 + 1))
            #expect(queue.onAck(last) == true)
        }
        #expect(queue.isEmpty)
    }

    @Test(
        "after a session changes shards, messages queued earlier are sent before those that arrived during the change"
    )
    func joining() {
        var old = self.queue(["1", "2"])
        _ = self.send(&old, window: 1)
        let early = self.queue(["3"])
        old.appendWaiting(of: early)
        #expect(self.send(&old).map(\.payload) == ["2", "3"])
    }

    @Test("dropping a queue's oldest messages spares those in flight, and the remaining messages are sent in order")
    func dropOldest() {
        var queue = self.queue(["1", "2", "3", "4", "5"])
        #expect(self.send(&queue, window: 1).map(\.payload) == ["1"])
        let held = queue.byteCount
        #expect(queue.dropOldestWaiting() == true)
        #expect(queue.dropOldestWaiting() == true)
        #expect(queue.waitingCount == 2)
        #expect(queue.byteCount == held / 5 * 3)
        #expect(queue.unfinishedCount == 1)
        #expect(queue.onAck(1) == true)
        #expect(self.send(&queue).map(\.payload) == ["4", "5"])
        #expect(queue.onAck(2) == true)
        #expect(queue.onAck(3) == true)
        #expect(queue.isEmpty && queue.byteCount == 0)
        #expect(queue.dropOldestWaiting() == false)
    }

    @Test("a queue's memory stays bounded if it keeps dropping messages while its first message is unacknowledged")
    func dropWithoutEnd() {
        var queue = self.queue(["first"])
        _ = self.send(&queue)
        for number in 0..<20_000 {
            withMessage(payload: "\(number)") {
                queue.append($0, SendOptions(qos: .atLeastOnce))
            }
            if queue.waitingCount > 10 { #expect(queue.dropOldestWaiting() == true) }
        }
        #expect(queue.reservedBytes < 16 * 1024)
        #expect(self.send(&queue).map(\.payload) == (19_990..<20_000).map { "\($0)" })
        #expect(queue.onAck(1) == true)
    }

    @Test("under random operations, a session queue sends messages in order and holds no bytes once it is empty")
    func random() {
        var generator = SplitMix64(seed: 7)
        var queue = SessionQueue()
        var next = 0
        var waiting: [Int] = []
        var unfinished: [UInt16] = []
        for _ in 0..<20_000 {
            switch Int.random(in: 0..<8, using: &generator) {
            case 0..<3:
                waiting.append(next)
                withMessage(payload: "\(next)") {
                    queue.append($0, SendOptions(qos: .atLeastOnce))
                }
                next += 1
            case 3, 4:
                guard queue.canSend(window: 20) else { continue }
                let expected = waiting.removeFirst()
                queue.sendNext { entry, record in
                    #expect(MessageRecord.read(record)?.payloadText == "\(expected)")
                    unfinished.append(entry.packetID)
                    return true
                }
            case 5:
                #expect(queue.dropOldestWaiting() != waiting.isEmpty)
                if !waiting.isEmpty { waiting.removeFirst() }
            default:
                guard !unfinished.isEmpty else { continue }
                let index = min(Int.random(in: 0..<3, using: &generator), unfinished.count - 1)
                #expect(queue.onAck(unfinished.remove(at: index)) == true)
            }
        }
        #expect(queue.unfinishedCount == unfinished.count)
        #expect(queue.waitingCount == waiting.count)
        for packetID in unfinished { #expect(queue.onAck(packetID) == true) }
        while queue.dropOldestWaiting() {}
        #expect(queue.isEmpty && queue.byteCount == 0)
    }
}
