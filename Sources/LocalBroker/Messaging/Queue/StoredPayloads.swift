import Synchronization

/// The large stored messages whose payloads are in use, by number. Sessions that read the same message from their tails
/// get the same `SharedPayload`, and only the first of them causes a read.
final class StoredPayloads: Sendable {
    /// A stored record, without its payload if that is shared.
    typealias Record = (head: [UInt8], payload: SharedPayload?)

    private let heads: Mutex<WeakTable<UInt64, SharedPayload, [UInt8]>> = Mutex(WeakTable())

    func record(of delivery: Stored.Delivery) -> Record? {
        guard delivery.size > SharedPayload.bytesMin, let found = self.heads.withLock({ $0[delivery.message] }) else {
            return nil
        }
        return (found.detail, found.object)
    }

    /// Shares the payload of a message that has just been read, if it is large.
    func add(_ message: Stored.Message) -> Record {
        // The head is copied, and the payload retained, before the closures return.
        message.record.withUnsafeBytes { bytes in
            RecordView.sharing(bytes) { (record: RecordView) -> Record in
                guard let payload: SharedPayload = record.payload else { return (message.record, nil) }
                let head: [UInt8] = [UInt8](record.head)
                self.heads.withLock { $0.insert(payload, head, for: message.number) }
                return (head, payload)
            }
        }
    }
}
