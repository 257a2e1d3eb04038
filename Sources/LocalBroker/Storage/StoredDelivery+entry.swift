import Protocol

extension Stored.Delivery {
    init(_ entry: OutboundLog.Entry, _ session: Session) {
        self.init(
            session: session.state.storedNumber,
            message: entry.message,
            qos: entry.qos.rawValue,
            packetID: entry.packetID,
            // Whether it was sent need not be stored, as the client may get it again.
            isReceived: entry.state == .awaitingComplete,
            retain: entry.retain,
            share: entry.share,
            identifier: entry.subscriptionIdentifier,
            size: entry.length
        )
    }
}
