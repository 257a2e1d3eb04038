import NIOCore
import Protocol
import TestSupport
import Testing

@testable import DunlinClient

@Suite("Messages in batches")
struct MessageBatchesTests {
    private static func item(_ number: Int, _ qos: QoS) -> MessageFeed.Item {
        let incoming = qos == .atMostOnce ? nil : IncomingMessage(number: UInt64(number), packetID: 1, qos: qos)
        return MessageFeed.Item(message: Message("\(number)", ByteBuffer(), qos: qos), incoming: incoming)
    }

    @Test(
        "a client's batches of received messages keep the right order and count after random additions and removals",
        arguments: TestEnvironment.scaled(1...UInt64(2), full: 1...20)
    )
    func order(seed: UInt64) {
        var random = SplitMix64(seed: seed)
        var batches = MessageBatches()
        var expected: [(topic: String, isQoS0: Bool)] = []
        for round in 0..<TestEnvironment.scaled(150, full: 400) {
            switch Int.random(in: 0..<6, using: &random) {
            case 0, 1:
                var others = MessageBatches()
                for index in 0..<Int.random(in: 0...150, using: &random) {
                    let qos: QoS = Bool.random(using: &random) ? .atMostOnce : .atLeastOnce
                    others.append(Self.item(round * 1000 + index, qos))
                    expected.append(("\(round * 1000 + index)", qos == .atMostOnce))
                }
                batches.append(&others)
            case 2:
                batches.append(Self.item(-round, .atMostOnce))
                expected.append(("\(-round)", true))
            case 3 where expected.contains(where: \.isQoS0):
                batches.dropOldestQoS0()
                expected.remove(at: expected.firstIndex(where: \.isQoS0) ?? 0)
            case 4 where !expected.isEmpty && expected.allSatisfy(\.isQoS0):
                let topics = batches.popBatch().all.map(\.message.topic)
                #expect(topics == expected.prefix(topics.count).map(\.topic))
                expected.removeFirst(topics.count)
            default:
                for _ in 0..<Int.random(in: 0...120, using: &random) {
                    #expect(batches.popFirst()?.message.topic == expected.first?.topic)
                    if !expected.isEmpty { expected.removeFirst() }
                }
            }
            #expect(batches.count == expected.count && batches.countQoS0 == expected.count(where: \.isQoS0))
            #expect(batches.all.map(\.message.topic) == expected.map(\.topic))
        }
    }
}
