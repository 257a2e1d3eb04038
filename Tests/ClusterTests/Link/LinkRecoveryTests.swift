import NIOCore
import TestSupport
import Testing

@testable import DunlinClusterCore

@Suite("Recovery of links")
struct LinkRecoveryTests {
    @Test("after rejecting a stream's starting sequence number, a link's receiver accepts only a new stream")
    func refusedPosition() throws {
        var receiver = LinkReceiver()
        _ = receiver.onHello(stream: 1)
        try receiver.onPosition(nextSequence: 1)
        _ = try receiver.onBatch(sequenced: 3)
        receiver.onFailure(LinkError(.unresponsive, ""))
        #expect(receiver.onHello(stream: 1) == 3)
        let error = #expect(throws: LinkError.self) { try receiver.onPosition(nextSequence: 9) }
        receiver.onFailure(try #require(error))
        #expect(receiver.onHello(stream: 1) == nil)
        #expect(receiver.onHello(stream: 2) == 0)
        #expect(receiver.onHello(stream: 2) == 0)
    }

    @Test("a link that keeps breaking right after its handshake is retried with backoff, which resets once it stays up")
    func backoff() {
        var (connector, generator, now) = (LinkConnector(), SplitMix64(seed: 1), NIODeadline.uptimeNanoseconds(0))
        func pause(afterLinkOf time: TimeAmount) -> TimeAmount {
            connector.onUp(isDirect: true, now: now)
            now = now + time
            return connector.onDown(.other, wasConnected: true, now: now, using: &generator).retryAfter
        }
        let pauses = (0..<20).map { _ in pause(afterLinkOf: .milliseconds(1)) }
        #expect(pauses[0] == .zero && pauses.suffix(10).allSatisfy { $0 * 2 >= LinkConnector.backoffMax })
        #expect(pause(afterLinkOf: .seconds(5)) == .zero)
    }

    @Test("retained messages are fetched from one responsive peer at a time")
    func retainedFetches() {
        var queue = RetainedFetchQueue()
        func next(frozen: UInt64 = 0) -> UInt64? {
            queue.next(isResponsive: { $0 != frozen }, ownDigests: { [0, 7, 0] })?.connection
        }
        for connection: UInt64 in 1...4 { queue.add(connection) }
        #expect([next(), next()] == [1, nil])
        queue.onRecords(from: 1, isLast: false)
        #expect(queue.arrivingBuckets == [0, 2] && next() == nil)
        queue.onRecords(from: 1, isLast: true)
        #expect(queue.arrivingBuckets.isEmpty && next() == 2)
        queue.onClosed(2)
        #expect([next(), next(), next(frozen: 3)] == [3, nil, 4])
    }
}
