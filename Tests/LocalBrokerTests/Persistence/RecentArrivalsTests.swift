import NIOCore
import Protocol
import Testing

@testable import LocalBroker

@Suite("Messages of recently arrived sessions")
struct RecentArrivalsTests {
    /// A node with two shards.
    private struct Destination {
        var arrivals = RecentArrivals()
        var counters: [UInt64] = [0, 0]

        /// Receives a queue of messages with these identities, and returns their storage numbers.
        mutating func receive(_ queue: [UInt64], on shard: Int = 0, time: UInt64 = 1, expiry: UInt64 = 0) -> [UInt64] {
            var last: UInt64 = 0
            let numbers = queue.map { identity in
                var record = ByteBuffer()
                Array("t".utf8).withUnsafeBytes { text in
                    let none = UnsafeRawBufferPointer(start: nil, count: 0)
                    var message = MessageView(
                        topic: text,
                        properties: none,
                        payload: text,
                        qos: .atLeastOnce,
                        retain: false
                    )
                    (message.id, message.expiry) = (MessageID(stream: 1, sequence: identity), expiry)
                    PublicationTime.with(time, asOriginOf: message) {
                        MessageRecord.append($0, qos: $0.qos, to: &record)
                    }
                }
                var counter = self.counters[shard]
                last = record.withUnsafeReadableBytes { bytes in
                    self.arrivals.number(RecordView(bytes), behind: last, shardCount: 2) {
                        counter = max(counter, $0 >> 6) + 1
                        return counter << 6 | UInt64(shard)
                    }
                }
                self.counters[shard] = counter
                return last
            }
            #expect(numbers == Set(numbers).sorted())
            return numbers
        }
    }

    @Test("a message that arrives with several migrated sessions is stored once, unless its expiry times differ")
    func sharing() {
        var node = Destination()
        let first = node.receive([1, 2, 3], expiry: 9_000)
        #expect(node.receive([1, 2, 3], on: 1, time: 2, expiry: 9_002) == first)
        #expect(Set(node.receive([1, 2, 3], expiry: 60_000)).isDisjoint(with: first))
    }

    @Test(
        "up to 62 migrated sessions share their common stored messages even if each also has a message of its own",
        arguments: [40, 100] as [UInt64]
    )
    func interleaved(sessions: UInt64) {
        var node = Destination()
        var owners: [UInt64: UInt64] = [:]
        for session in 0..<sessions {
            let queue = Array(1...50) + [1_000 + session] + Array(51...100)
            for (number, identity) in zip(node.receive(queue, on: Int(session % 2)), queue) {
                #expect(owners.updateValue(identity, forKey: number) ?? identity == identity)
            }
        }
        // There are 62 free storage numbers between two messages. Once they are used up, the rest of a queue is stored
        // again.
        #expect((owners.count == 100 + Int(sessions)) == (sessions <= 62))
    }

    @Test("once sessions stop arriving by migration, the node clears the index that lets them share stored messages")
    func forgetting() {
        var node = Destination()
        let before = node.receive([1, 2, 3]) + node.receive([1, 9, 2])
        node.arrivals.removeIfIdle()
        #expect(node.receive([1]) == [before[0]])
        for _ in 0..<2 { node.arrivals.removeIfIdle() }
        #expect(node.arrivals.isEmpty)
        let after = node.receive([1, 2, 3], on: 1) + node.receive([1, 8, 2], on: 1)
        #expect(Set(after).isDisjoint(with: before))
    }
}
