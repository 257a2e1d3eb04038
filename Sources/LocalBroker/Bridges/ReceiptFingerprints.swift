import NIOCore

/// Identifies the incoming QoS 2 messages that a bridge's remote broker has not released.
///
/// The remote can finish an exchange with another copy of the session and reuse the packet identifier. A receipt alone
/// would then discard the new message as a retransmission. The DUP flag cannot decide this: the new message may have
/// been sent to the other copy first, and some brokers omit the flag after a restart.
struct ReceiptFingerprints: Sendable {
    enum Match: Equatable {
        case unknown
        case same
        /// The identifier has been reused.
        case different
    }

    private(set) var values: [UInt16: UInt64]
    /// The exchanges of earlier connections that the remote has not continued on this one.
    private var unresumed: Set<UInt16> = []
    private var firstNewID: UInt16?

    init(_ values: [UInt16: UInt64] = [:]) {
        self.values = values
    }

    mutating func onConnected() {
        self.unresumed = Set(self.values.keys)
        self.firstNewID = nil
    }

    mutating func onPublish(_ packetID: UInt16, fingerprint: UInt64) -> Match {
        self.unresumed.remove(packetID)
        let previous: UInt64? = self.values.updateValue(fingerprint, forKey: packetID)
        guard previous != fingerprint else { return .same }
        if self.firstNewID == nil { self.firstNewID = packetID }
        return previous == nil ? .unknown : .different
    }

    /// Returns the identifiers that are now free.
    ///
    /// Retransmissions precede new messages. Once a new message is released, the unresumed exchanges are therefore
    /// finished too. If they were kept, they would discard a later message with the same identifier and content.
    mutating func onRelease(_ packetID: UInt16) -> [UInt16] {
        guard self.values.removeValue(forKey: packetID) != nil else { return [] }
        self.unresumed.remove(packetID)
        guard packetID == self.firstNewID else { return [packetID] }
        let stale: [UInt16] = self.unresumed.sorted()
        for other in stale { self.values[other] = nil }
        self.unresumed = []
        return [packetID] + stale
    }

    // MARK: Migration

    /// Writes nothing if there are no fingerprints.
    func encode(into buffer: inout ByteBuffer) {
        guard !self.values.isEmpty else { return }
        buffer.writeInteger(UInt16(self.values.count))
        for (packetID, fingerprint) in self.values.sorted(by: { $0.key < $1.key }) {
            buffer.writeMultipleIntegers(packetID, fingerprint)
        }
    }

    static func decode(_ buffer: inout ByteBuffer) -> ReceiptFingerprints? {
        guard let count = buffer.readInteger(as: UInt16.self), count > 0 else { return nil }
        var values: [UInt16: UInt64] = [:]
        for _ in 0..<count {
            guard let (packetID, fingerprint) = buffer.readMultipleIntegers(as: (UInt16, UInt64).self), packetID > 0
            else { return nil }
            values[packetID] = fingerprint
        }
        return ReceiptFingerprints(values)
    }
}
