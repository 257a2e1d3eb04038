/// Chooses between QoS 2 and QoS 1 for the QoS 2 messages of one connection.
///
/// QoS 1 leaves no packet identifier at the remote broker, so it cannot make that broker discard a message from another
/// copy of the local session.
package struct QoSFallback: Sendable {
    /// New messages are to be sent at QoS 1.
    package var isWanted: Bool
    /// Identifiers that the remote may hold from an earlier connection. QoS 1 would duplicate their messages.
    private var resumed: Set<UInt16>
    private var isLowering: Bool = false

    package init(isWanted: Bool = false, resumed: Set<UInt16> = []) {
        self.isWanted = isWanted
        self.resumed = resumed
    }

    /// Whether to send the next message at QoS 1; nil if the message must wait. The QoS changes only while no message
    /// is in flight, because brokers keep the order only within one QoS.
    ///
    /// - Parameter isIdle: no message is in flight.
    mutating func lowers(_ packetID: UInt16, isIdle: Bool) -> Bool? {
        // Resumed messages come first. After the first new message, any of their identifiers belongs to a new message.
        if !self.resumed.isEmpty && !self.resumed.contains(packetID) { self.resumed = [] }
        let lowers: Bool = self.isWanted && self.resumed.isEmpty
        guard lowers == self.isLowering || isIdle else { return nil }
        self.isLowering = lowers
        return lowers
    }

    mutating func onSent(_ packetID: UInt16) {
        if !self.resumed.isEmpty { self.resumed.remove(packetID) }
    }
}
