import NIOCore
import Protocol
import Testing

@testable import LocalBroker

@Suite("Merging a queue in pages")
struct QueueMergeTests {
    /// Returns a queue in which each message's sequence number equals its packet identifier.
    private func log(_ ids: [UInt16]) -> SessionQueue {
        var log = SessionQueue()
        for id in ids {
            withMessage { (message: MessageView) -> Void in
                var message: MessageView = message
                message.id = MessageID(stream: 1, sequence: UInt64(id))
                let number: UInt64 = log.lastMessage + 1
                log.lastPacketID = id - 1
                log.append(message, SendOptions(qos: .exactlyOnce), storedAs: number)
            }
        }
        return log
    }

    private func merge(
        _ pages: [[UInt16]],
        of other: SessionState,
        into own: inout SessionState,
        mayHaveShrunk: Bool = false
    ) -> [UInt64] {
        var merge = QueueMerge(of: other, into: own, extent: .pages(mayHaveShrunk: mayHaveShrunk))
        var added: [UInt64] = []
        for page in pages {
            let missing: SessionQueue = merge.filter(self.log(page), into: &own, tail: NumberRuns())
            missing.forEachWaiting { _, record in added.append(MessageRecord.read(record)?.id.sequence ?? 0) }
        }
        return added
    }

    @Test("merging a queue in pages gives the same result wherever the queue is split")
    func splits() {
        let ids: [UInt16] = [1, 2, 3, 4, 1, 5]
        var other = SessionState()
        other.addToHistory(MessageID(stream: 1, sequence: 4))
        other.ledger = SessionLedger(restoring: self.log(ids))
        for split in 0...ids.count {
            var own = SessionState()
            own.queue = self.log([2])
            own.addToHistory(MessageID(stream: 1, sequence: 3))
            let added = self.merge([Array(ids[..<split]), Array(ids[split...])], of: other, into: &own)
            #expect(added == [1, 5])
            #expect(own.occasional.owedReleases.all == [1, 3, 4, 5])
        }
    }

    @Test("after a session merge, the broker sends PUBREL only for QoS 2 messages that were sent but not completed")
    func releases() {
        var other = SessionState()
        other.queue = self.log([1, 2, 3])
        other.queue.markSent(through: 2)
        var own = SessionState()
        own.addToHistory(MessageID(stream: 1, sequence: 1))
        own.renewLedger { _ = $0.completed.insert(1) }
        _ = own.merge(other)
        #expect(own.occasional.owedReleases.all == [2])
    }

    @Test("merging an outdated provisional session adds only the messages queued after its replica was promoted")
    func inherited() {
        let home = SessionHome(node: 7, number: 3)
        var other = SessionState()
        other.provisional = ProvisionalSession(original: home).inheriting(self.log([65_533, 65_535, 1]))
        _ = other.supersede(by: [home], settled: [])
        var own = SessionState()
        let intact = self.merge([[65_533], [65_535, 1, 2], [3]], of: other, into: &own)
        #expect(intact == [2, 3])
        let shrunk = self.merge([[1, 2], [3]], of: other, into: &own, mayHaveShrunk: true)
        #expect(shrunk == [1, 2, 3])
    }
}
