import Protocol
import Testing

@testable import DunlinClient

@Suite("A client's messages in flight")
struct InFlightMessagesTests {
    private static let message: OutgoingMessage = OutgoingMessage(Message("a", "x", qos: .atLeastOnce))

    private func send(_ messages: inout InFlightMessages) -> UInt16 {
        let packetID = messages.newPacketID { _ in false }
        messages.append(Self.message, as: packetID)
        return packetID
    }

    @Test("when the client's packet identifiers wrap around, it skips those that are still in flight")
    func wraparound() {
        var messages = InFlightMessages()
        for _ in 1...65_535 {
            let packetID = self.send(&messages)
            if ![1, 3, 6].contains(packetID) { _ = messages.settle(packetID) }
        }
        let packetIDs = (0..<4).map { _ in self.send(&messages) }
        #expect(packetIDs == [2, 4, 5, 7])
        for packetID in [4, 1, 2, 7, 6, 3, 5] as [UInt16] {
            #expect(messages.has(packetID))
            _ = messages.settle(packetID)
            #expect(!messages.has(packetID))
        }
        #expect(messages.isEmpty)
        #expect(messages.sentCount == 0)
    }

    @Test("a client does not reuse the packet identifiers of restored in-flight messages, even after a wraparound")
    func restored() {
        let stored: [UInt16] = [1, 3, 2]
        var messages = InFlightMessages()
        messages.restore(stored.map { QueueContents.InFlight(message: Self.message, packetID: $0, isReleased: false) })
        for packetID in stored { #expect(messages.has(packetID)) }
        let next = messages.newPacketID { _ in false }
        #expect(next == 4)
    }

    @Test("the client does not resend a message that is acknowledged before its retransmission")
    func earlyAcknowledgement() {
        var messages = InFlightMessages()
        let packetIDs = (0..<2).map { _ in self.send(&messages) }
        messages.onDisconnected()
        _ = messages.settle(packetIDs[0])
        let repeated = messages.nextRepeated()
        #expect(repeated?.packetID == packetIDs[1])
    }
}
