import Protocol

extension Stored.Delivery {
    init(_ entry: SessionQueue.Entry, _ session: Session) {
        self.init(
            session: session.state.storedNumber,
            message: entry.message,
            qos: entry.qos.rawValue,
            packetID: entry.packetID,
            // Whether the message was sent need not be stored, because the client may receive it again.
            isReceived: entry.state == .awaitingComplete,
            retain: entry.retain,
            share: entry.share,
            identifier: entry.subscriptionIdentifier,
            size: entry.length
        )
    }
}
