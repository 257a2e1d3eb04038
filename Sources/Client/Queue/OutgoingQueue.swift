/// The source of a session's outgoing messages. The session takes the next one whenever it may send, and reports each
/// message's progress. Owned by the client's event loop.
package protocol OutgoingQueue {
    /// Takes the oldest queued message. The session holds it until it calls `settled` or `dropped`.
    mutating func next() -> OutgoingMessage?
    /// A message is about to be sent under this packet identifier. Called again if it is sent again.
    mutating func willSend(_ message: OutgoingMessage, packetID: UInt16)
    /// The server has sent PUBREC for a QoS 2 message, so only its identifier is still needed.
    mutating func released(packetID: UInt16)
    /// The session is done with the message that had this packet identifier.
    mutating func settled(packetID: UInt16)
    /// The session is done with a message that got no packet identifier.
    mutating func dropped(_ message: OutgoingMessage)
}

extension OutgoingQueue {
    // These methods do nothing by default, because only persistent queues need them.
    package mutating func willSend(_ message: OutgoingMessage, packetID: UInt16) {}
    package mutating func released(packetID: UInt16) {}
    package mutating func settled(packetID: UInt16) {}
    package mutating func dropped(_ message: OutgoingMessage) {}
}
