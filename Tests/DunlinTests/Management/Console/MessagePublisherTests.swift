import LocalBroker
import NIOCore
import Protocol
import Testing

@testable import DunlinConsole

@Suite("Publishing over HTTP")
struct MessagePublisherTests {
    @Test("an HTTP publish decodes a base64 payload, and defaults to QoS 1 without retain")
    func fields() throws {
        let message = try MessagePublisher.message(
            from: Array(#"{"topic":"a","payload":"AP8=","encoding":"base64"}"#.utf8)
        )
        #expect(message.payload == ByteBuffer(bytes: [0, 255]))
        #expect(message.qos == .atLeastOnce)
        #expect(!message.retain)
    }

    @Test("an HTTP publish that has timed out still counts against the limit on pending publishes")
    func timeout() async {
        let publisher = MessagePublisher(pendingMax: 1, timeout: .milliseconds(1))
        let (gate, release) = AsyncStream<Void>.makeStream()
        defer { release.finish() }
        let first = await publisher.confirm { for await _ in gate {} }
        #expect(first?.kind == .nodeUnresponsive)
        let second = await publisher.confirm {}
        #expect(second?.kind == .tooMany)
    }

    @Test("an HTTP publish that the broker refuses no longer counts against the limit on pending publishes")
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
