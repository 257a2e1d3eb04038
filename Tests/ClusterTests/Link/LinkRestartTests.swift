import NIOCore
import Testing

@testable import DunlinClusterCore

@Suite("A link to a restarted receiver")
struct LinkRestartTests {
    @Test(
        "a link resumes even if the restarted receiver's stored sequence number is missing or out of date",
        arguments: [nil, 1, 3] as [UInt64?]
    )
    func positionBehind(stored: UInt64?) throws {
        var sender = LinkSender(stream: 1)
        _ = try sender.onConnected(peerSequence: 0)
        for number: UInt8 in 1...4 {
            sender.enqueue(control: ByteBuffer(bytes: [number]))
            _ = sender.next()
        }
        try sender.onAcknowledged(3)
        sender.onDisconnected()

        var receiver = stored.map { LinkReceiver(stream: 1, highest: $0) } ?? LinkReceiver()
        let response = receiver.onHello(stream: 1)
        let next = try sender.onConnected(peerSequence: try #require(response))
        #expect(next == 4)
        try sender.onAcknowledged(receiver.acknowledgeable)
        try receiver.onPosition(nextSequence: next)
        _ = sender.next()
        let decision = try receiver.onBatch(sequenced: 1)
        #expect(decision == .take)
        try receiver.onHeartbeat(sequence: sender.lastSentSequence)
        try sender.onAcknowledged(receiver.acknowledgeable)
        #expect(sender.messages == 0)
    }
}
