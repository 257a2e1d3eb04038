import NIOCore
import Protocol

extension OutboundLog {
    /// Hands out the message that the client has by what it says now. Calls nothing if it has said so before, or if
    /// there is no such message.
    mutating func withMessage(
        receivedBy kind: AckKind,
        _ packetID: UInt16,
        _ body: (_ record: UnsafeRawBufferPointer) -> Void
    ) {
        guard let index = self.find(packetID) else { return }
        let entry = self.entries[index]
        switch (kind, entry.state) {
        case (.pubAck, .awaitingAck), (.pubRec, .awaitingReceived): self.withBytes(of: entry, body)
        default: return
        }
    }
}
