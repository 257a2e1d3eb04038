/// Applies a bridge session's `ReceiptFingerprints` to its receipts and to storage. Used on the shard's event loop.
struct BridgeReceipts {
    let shard: Shard
    let session: Session

    /// Does nothing for an ordinary client.
    func onConnected() {
        guard self.session.clientID.isBridge else { return }
        if self.session.state.fingerprints == nil { self.session.state.fingerprints = ReceiptFingerprints() }
        self.session.state.fingerprints?.onConnected()
    }

    /// Removes the identifier's receipt if it belongs to another message.
    @inline(never)
    func onPublish(_ message: MessageView, packetID: UInt16) {
        let fingerprint: UInt64 = StableHash.combine(StableHash.hash(message.topic), StableHash.hash(message.payload))
        guard let match = self.session.state.fingerprints?.onPublish(packetID, fingerprint: fingerprint), match != .same
        else { return }
        if match == .different { self.removeReceipt(packetID) }
        self.store(fingerprint, packetID: packetID)
    }

    @inline(never)
    func onRelease(_ packetID: UInt16) {
        for freed in self.session.state.fingerprints?.onRelease(packetID) ?? [] {
            self.removeReceipt(freed)
            self.deleteStored(freed)
        }
    }

    func storeAll() {
        guard let values = self.session.state.fingerprints?.values else { return }
        for (packetID, fingerprint) in values { self.store(fingerprint, packetID: packetID) }
    }

    func deleteAllStored() {
        guard let values = self.session.state.fingerprints?.values else { return }
        for packetID in values.keys { self.deleteStored(packetID) }
    }

    func replace(with fingerprints: ReceiptFingerprints?) {
        self.deleteAllStored()
        self.session.state.fingerprints = fingerprints
        self.storeAll()
    }

    private func removeReceipt(_ packetID: UInt16) {
        // After a failover, such an entry takes the place of the receipt.
        self.session.state.former?.messages.removeAll { $0.packetID == packetID && $0.isCopied && !$0.isAnswered }
        _ = self.session.state.unconfirmed.remove(packetID)
        if self.session.state.received.remove(packetID) { self.shard.forgetReceipt(packetID, of: self.session) }
    }

    private func store(_ fingerprint: UInt64, packetID: UInt16) {
        let number: UInt64 = self.session.state.storedNumber
        guard number != 0 else { return }
        self.shard.store(
            .put(.setting(StoredFingerprints.setting(session: number, packetID: packetID, fingerprint: fingerprint)))
        )
    }

    private func deleteStored(_ packetID: UInt16) {
        let number: UInt64 = self.session.state.storedNumber
        guard number != 0 else { return }
        self.shard.store(.delete(.setting(StoredFingerprints.name(session: number, packetID: packetID))))
    }
}
