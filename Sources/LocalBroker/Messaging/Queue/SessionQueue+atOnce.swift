import NIOCore
import Protocol

/// The fast path: most messages are sent as they arrive, and acknowledged in order.
extension SessionQueue {
    /// Whether a message may be sent without waiting, to a client that accepts `window` messages in flight.
    @inline(__always)
    mutating func canSendAtOnce(window: Int) -> Bool {
        self.entries.count == self.inFlight && self.tail.count == 0 && !self.hasGaps && self.hasRoom(inWindow: window)
    }

    /// Appends a QoS 1 or 2 message as in flight. `canSendAtOnce` must be true.
    ///
    /// - Parameter keepsRecord: false if the message will never be needed again. It still counts against the limits.
    /// - Returns: its packet identifier.
    @inline(__always)
    mutating func appendSent(
        _ message: MessageView,
        _ options: SendOptions,
        storedAs number: UInt64,
        keepsRecord: Bool
    ) -> UInt16 {
        let offset = self.records.end
        let length = keepsRecord ? self.appendRecord(of: message, qos: options.qos) : MessageRecord.size(of: message)
        var entry = Entry(offset: offset, length: length, options)
        entry.packetID = self.nextPacketID()
        entry.state = options.qos == .atLeastOnce ? .awaitingAck : .awaitingReceived
        entry.hasRecord = keepsRecord
        if number != 0 { self.setNumber(number, of: &entry) }
        self.entries.append(entry)
        self.heldBytes += length
        self.inFlight += 1
        self.unfinishedInFlight += 1
        self.resendIndex = self.inFlight
        return entry.packetID
    }

    /// A fast path of `onAck` for the oldest message, if it was sent on this connection. Adds nothing to `changes`.
    ///
    /// - Returns: the message's number in storage, or 0 if it is not stored; nil if the caller must use `onAck`.
    @inline(__always)
    mutating func finishFirst(_ packetID: UInt16) -> UInt64? {
        guard self.resendIndex > 0, let first = self.entries.first, first.packetID == packetID,
            first.state == .awaitingAck
        else { return nil }
        self.entries.removeFirst()
        self.heldBytes -= Int(first.length)
        self.inFlight -= 1
        self.firstPosition &+= 1
        self.unfinishedInFlight -= 1
        self.resendIndex -= 1
        self.releaseHead()
        return first.message
    }
}
