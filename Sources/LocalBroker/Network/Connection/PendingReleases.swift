import NIOCore
import Protocol

/// A connection's PUBREL and PUBCOMP packets that wait for storage, in order. [MQTT-4.6.0-4]
///
/// They do not wait behind `PendingAcknowledgements`. A client can therefore drain its own queue even while that queue
/// is delaying the messages that the client publishes.
struct PendingReleases {
    struct Entry {
        let kind: AckKind
        let packetID: UInt16
        let reason: ReasonCode
        var storage: StoragePromise
    }

    /// Nil if no packet is waiting, so that an idle connection allocates nothing here.
    private var entries: CircularBuffer<Entry>?

    var isEmpty: Bool { self.entries?.isEmpty ?? true }

    /// The client has reused packet identifiers that are still in flight.
    var isOverfull: Bool { self.entries?.count ?? 0 > Int(UInt16.max) }

    mutating func append(_ entry: Entry) {
        if self.entries == nil { self.entries = CircularBuffer(initialCapacity: 2) }
        self.entries?.append(entry)
    }

    /// Removes the first entry if its change is stored.
    ///
    /// - Parameter storeAgain: returns the promise of another attempt, because these packets cannot report a failure.
    mutating func popReady(storeAgain: () -> StoragePromise) -> Entry? {
        guard let entry: Entry = self.entries?.first, entry.storage.outcome != .open else { return nil }
        if entry.storage.outcome == .failed, let first = self.entries?.startIndex {
            let promise: StoragePromise = storeAgain()
            self.entries?[first].storage = promise
            return nil
        }
        if self.entries?.count == 1 { self.entries = nil } else { self.entries?.removeFirst() }
        return entry
    }
}
