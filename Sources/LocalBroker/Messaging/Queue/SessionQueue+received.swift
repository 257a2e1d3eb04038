import NIOCore
import Protocol

extension SessionQueue {
    /// Calls `body` with the message that this PUBACK or PUBREC confirms. Does nothing if the message was already
    /// confirmed, or is not in flight.
    mutating func withMessage(
        receivedBy kind: AckKind,
        _ packetID: UInt16,
        _ body: (_ record: RecordView) -> Void
    ) {
        guard let index = self.find(packetID) else { return }
        let entry = self.entries[index]
        switch (kind, entry.state) {
        case (.pubAck, .awaitingAck), (.pubRec, .awaitingReceived): self.withRecord(of: entry, body)
        default: return
        }
    }
}
