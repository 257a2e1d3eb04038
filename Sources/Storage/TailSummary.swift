/// What a start needs to know of a session's deliveries that stay in the storage.
struct TailSummary: Sendable, Equatable {
    /// Their messages, in order.
    var messages: [UInt64] = []
    /// Bytes of their records.
    var bytes = 0
    var lastPacketID: UInt16 = 0
    /// The last message that the client has received; 0 for none.
    var receivedThrough: UInt64 = 0
}
