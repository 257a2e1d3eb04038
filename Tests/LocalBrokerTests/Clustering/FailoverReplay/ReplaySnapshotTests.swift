import NIOCore
import Protocol
import Testing

@testable import LocalBroker

@Suite("The snapshot of a failover replay")
struct ReplaySnapshotTests {
    private struct Message {
        var topic: String
        var time: UInt64
        var stamp: UInt64 = 0
        var size: Int = 0
    }

    private let budget: ReplayBudget = ReplayBudget(limit: 1 << 30)

    /// Each message's sequence number is its time.
    private func addition(_ messages: [Message], source: UInt16 = 0, shift: Int64 = 0) -> ReplaySnapshot.Addition {
        var page = ByteBuffer()
        for message in messages {
            let (topic, payload) = (Array(message.topic.utf8), [UInt8](repeating: 1, count: message.size))
            topic.withUnsafeBytes { topic in
                payload.withUnsafeBytes { payload in
                    let none = UnsafeRawBufferPointer(start: nil, count: 0)
                    var view = MessageView(
                        topic: topic,
                        properties: none,
                        payload: payload,
                        qos: .atMostOnce,
                        retain: false
                    )
                    view.stamp = HybridTimestamp(milliseconds: message.stamp).rawValue
                    view.id = MessageID(stream: UInt64(source) + 1, sequence: message.time)
                    page.writeInteger(UInt32(MessageRecord.size(of: view)), endianness: .little)
                    page.writeInteger(message.time, endianness: .little)
                    page.writeInteger(UInt64(0))
                    MessageRecord.append(view, qos: view.qos, to: &page)
                }
            }
        }
        var (buffer, bytes) = (ReplayBuffer(), Array(page.readableBytesView))
        buffer.append(entriesOf: &bytes)
        return ReplaySnapshot.Addition(buffer, source: source, shift: shift)
    }

    private func grant(
        _ snapshot: ReplaySnapshot,
        _ filters: [String],
        since: UInt64 = 1,
        delivered: [UInt64: UInt64] = [:],
        value: RetainedEntry? = nil
    ) -> FailoverReplay.Grant {
        let query = ReplayQuery(
            subscriptions: filters.map { .init(filter: Array($0.utf8), options: .init(qos: 0), identifier: 0) },
            time: 1_000,
            wallTime: 1_000,
            value: { value?.topic == Array($0) ? value : nil }
        )
        var ticket = ReplayTicket(time: since, since: since)
        ticket.delivered = delivered
        return snapshot.grant(for: query, ticket: ticket, starts: [0: since, 1: since])
    }

    private func read(_ grant: FailoverReplay.Grant) -> [String] {
        var (cursor, steps) = (grant.cursor, [String]())
        while cursor?.isAtEnd == false, let step = cursor?.next() {
            switch step {
            case .value: steps.append("value")
            case .message(let segment, let index, let isValue):
                segment.withMessage(at: index) { steps.append("\($0.id.sequence)" + (isValue ? " as value" : "")) }
            }
        }
        return steps
    }

    @Test(
        "a failover replay returns each matching message once and in order, even if its snapshot was built in parts",
        arguments: [["#"], ["p/3"], ["p/+/x", "p/1/#"], ["+/2", "p/2", "q/#"], ["p/+"], ["none"]]
    )
    func selection(filters: [String]) {
        let messages = (1...300).map {
            Message(
                topic: ["p", "q", "p-"][$0 % 3] + "/\($0 % 7)" + ["", "/x", "/y/z", "0"][$0 % 4],
                time: UInt64($0)
            )
        }
        var snapshot = ReplaySnapshot(since: 1, budget: self.budget)
        for start in stride(from: 0, to: 300, by: 5) {
            snapshot.append([self.addition(Array(messages[start..<start + 5]))])
        }
        let expected = messages.filter { message in
            Array(message.topic.utf8).withUnsafeBytes { topic in
                filters.contains { Array($0.utf8).withUnsafeBytes { TopicFilter.matches(filter: $0, topic: topic) } }
            }
        }
        #expect(self.read(self.grant(snapshot, filters)) == expected.map { "\($0.time)" })
        #expect(snapshot.segments.count <= 6)
    }

    @Test("a failover replay merges two nodes' messages by time, omitting any that were delivered or precede its start")
    func sources() {
        var snapshot = ReplaySnapshot(since: 1, budget: self.budget)
        snapshot.append([
            self.addition([10, 20, 30, 40].map { Message(topic: "a", time: $0) }),
            self.addition([105, 125, 135].map { Message(topic: "a", time: $0) }, source: 1, shift: -100),
        ])
        #expect(self.read(self.grant(snapshot, ["a"], since: 10, delivered: [1: 20])) == ["125", "30", "135", "40"])
    }

    @Test(
        "in a failover replay, a topic's retained message comes after its older messages and before its newer messages",
        arguments: [
            (5, ["value", "10", "20", "30"]), (15, ["10", "value", "20", "30"]), (20, ["10", "20 as value", "30"]),
            (35, ["10", "20", "30", "value"]), (2_000, ["10", "20", "30"]),
        ] as [(UInt64, [String])]
    )
    func retainedValue(time: UInt64, expected: [String]) {
        let value = Array("a".utf8).withUnsafeBytes {
            RetainedEntry(
                topic: $0,
                topicHash: 7,
                record: UnsafeRawBufferPointer(start: nil, count: 0),
                stamp: HybridTimestamp(milliseconds: time),
                expiryMilliseconds: nil,
                isTombstone: false
            )
        }
        var snapshot = ReplaySnapshot(since: 1, budget: self.budget)
        snapshot.append([self.addition([10, 20, 30].map { Message(topic: "a", time: $0, stamp: $0 == time ? $0 : 0) })])
        let grant = self.grant(snapshot, ["a"], value: value)
        #expect(self.read(grant) == expected)
        #expect(grant.cursor?.values.contains(value) == (time < 1_000))
    }

    @Test("sixty failover replays that share a snapshot add under 1% to its memory, and free all memory when they end")
    func sharing() {
        var snapshot: ReplaySnapshot? = ReplaySnapshot(since: 1, budget: self.budget)
        snapshot?.append([self.addition((1...1_000).map { Message(topic: "p/\($0 % 9)", time: $0, size: 4_000) })])
        let alone = self.budget.usedBytes
        var grants = (0..<60).compactMap { _ in snapshot.map { self.grant($0, ["p/#"]) } }
        snapshot = nil
        #expect(alone > 4_000_000 && self.budget.usedBytes > alone && self.budget.usedBytes < alone + alone / 100)
        #expect(self.read(grants[59]).count == 1_000)
        grants.removeAll()
        #expect(self.budget.usedBytes == 0)
    }

    @Test("a failover replay snapshot over half the memory budget drops old messages, leaving early replays incomplete")
    func eviction() {
        let budget = ReplayBudget(limit: 5 << 20)
        var snapshot = ReplaySnapshot(since: 1, budget: budget)
        snapshot.append([self.addition((1...50).map { Message(topic: "a", time: $0, size: 100_000) })])
        let grant = self.grant(snapshot, ["a"])
        #expect(!grant.isComplete && self.read(grant) == (31...50).map { "\($0)" })
        #expect(self.grant(snapshot, ["a"], since: 31).isComplete)
    }

    @Test("clients' copies of messages leave an eighth of the failover replay memory budget free for new replays")
    func reserve() {
        let budget = ReplayBudget(limit: 800)
        let copies = ReplayBudget.Reservation(of: budget)
        #expect(copies.grow(by: 700) && !copies.grow(by: 1) && budget.isTight && budget.hasRoom(for: 100))
        withExtendedLifetime(copies) {}
    }
}
