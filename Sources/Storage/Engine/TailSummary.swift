/// A summary of a session's deliveries that stay in storage when the broker starts.
package struct TailSummary: Sendable, Equatable {
    /// The numbers of the deliveries' messages, in order.
    package var messages: [UInt64] = []
    /// The total size of the messages' records.
    package var bytes = 0
    package var lastPacketID: UInt16 = 0
    /// The last message that the client has received; 0 for none.
    package var receivedThrough: UInt64 = 0
}
