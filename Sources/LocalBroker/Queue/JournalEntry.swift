/// What a shard tells the storage writer: a change, with hints that help to avoid needless writes.
enum JournalEntry: Sendable {
    /// A new or changed value.
    case put(StoredValue)
    case delete(StorageKey)
    /// A message is queued for a session: a delivery with a new key. The record is stored with the first session that
    /// gets the message.
    case enqueue(Stored.Delivery, record: [UInt8])
    /// The session's deliveries were deleted one by one before.
    case deleteSession(UInt64)
    /// A session with a tail ends. Its deliveries up to this message were deleted; only the storage knows the others.
    case endSession(UInt64, tailAfter: UInt64)
    case deleteRetained(topic: [UInt8], stamp: UInt64)
}
