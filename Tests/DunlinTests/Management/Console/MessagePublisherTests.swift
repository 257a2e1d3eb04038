import LocalBroker
import NIOCore
import Protocol
import Testing

@testable import DunlinConsole

@Suite("Publishing over HTTP")
struct MessagePublisherTests {
    @Test("base64 is decoded, and the default is QoS 1 without retain")
    func fields() throws {
        let message = try MessagePublisher.message(
            from: Array(#"{"topic":"a","payload":"AP8=","encoding":"base64"}"#.utf8)
        )
        #expect(message.payload == ByteBuffer(bytes: [0, 255]))
        #expect(message.qos == .atLeastOnce)
        #expect(!message.retain)
    }

    @Test("a message that has timed out still counts against the limit")
    func timeout() async {
        let publisher = MessagePublisher(pendingMax: 1, timeout: .milliseconds(1))
        let (gate, release) = AsyncStream<Void>.makeStream()
        defer { release.finish() }
        let first = await publisher.confirm { for await _ in gate {} }
        #expect(first?.kind == .nodeUnresponsive)
        let second = await publisher.confirm {}
        #expect(second?.kind == .tooMany)
    }

    @Test("a refused message frees its slot")
    func refusal() async {
        let publisher = MessagePublisher(pendingMax: 1, timeout: .seconds(3600))
        let first = await publisher.confirm { () async throws(BrokerRefusal) in
            throw BrokerRefusal(.quotaExceeded, "full")
        }
        #expect(first?.kind == .notPossible)
        let second = await publisher.confirm {}
        #expect(second == nil)
    }
}
