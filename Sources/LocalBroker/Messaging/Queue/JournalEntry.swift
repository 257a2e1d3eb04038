/// A change that a shard submits to the storage writer, with hints that help to avoid needless writes.
enum JournalEntry: Sendable {
    /// A new or changed value.
    case put(StoredValue)
    case delete(StorageKey)
    /// A message is queued for a session: a delivery with a new key. The record is stored with the first session that
    /// gets the message.
    case enqueue(Stored.Delivery, record: [UInt8])
    /// Deletes a session whose deliveries have already been deleted one by one.
    case deleteSession(UInt64)
    /// Deletes a session that has a tail. Its deliveries up to `tailAfter` have been deleted, and the writer finds the
    /// others in storage.
    case endSession(UInt64, tailAfter: UInt64)
    case deleteRetained(topic: [UInt8], stamp: UInt64)
}
