import DequeModule

/// Applies a session's `ReceiptFingerprints` to its receipts and to storage. Used on the shard's event loop.
struct PublisherReceipts {
    let shard: Shard
    let session: Session

    func onConnected() {
        self.session.state.fingerprints?.onConnected()
    }

    /// Stores the changes at once, because the session may move to another shard before the end of the tick.
    func onDisconnected() {
        guard let entries = self.session.state.fingerprints?.entries else { return }
        // Messages that were still delayed or under review have no receipt.
        for entry in entries where !self.hasReceipt(entry.packetID) {
            self.session.state.fingerprints?.remove(entry.packetID)
        }
        self.session.state.fingerprints?.onDisconnected()
        self.storeChanges()
        if self.session.state.fingerprints?.entries.isEmpty == true { self.session.state.fingerprints = nil }
    }

    /// Removes the identifier's receipt if it belongs to another message.
    ///
    /// - Returns: whether the publisher may have sent this message before.
    @inline(never)
    func onPublish(_ message: MessageView, _ packet: PublishedPacket) -> Bool {
        let fingerprint = StableHash.combine(StableHash.hash(message.topic), StableHash.hash(message.payload))
        if self.session.state.fingerprints == nil { self.session.state.fingerprints = ReceiptFingerprints() }
        let match = self.session.state.fingerprints?.onPublish(packet.packetID, fingerprint: fingerprint) ?? .unknown
        self.scheduleStoring()
        guard self.hasReceipt(packet.packetID) else { return packet.isRepeated }
        if self.session.isBridge {
            if match == .different { self.removeReceipt(packet.packetID) }
            return packet.isRepeated
        }
        switch match {
        case .same: return true
        // Imported receipts, and receipts from release 0.6.0 or earlier, have no fingerprint.
        case .unknown, .abandoned: if packet.isRepeated { return true }
        case .different: break
        }
        self.removeReceipt(packet.packetID)
        // The publisher has lost its state, so it will not retransmit anything that it sent to a failed node.
        self.session.state.failedPrimary?.endRepetition()
        return false
    }

    @inline(never)
    func onRelease(_ packetID: UInt16) {
        // Only a bridge drops its unresumed receipts. A remote broker retransmits everything before it sends a new
        // message, whereas a client may retransmit later, after a timeout.
        if self.session.state.fingerprints?.onRelease(packetID) == true, self.session.isBridge {
            for stale in self.session.state.fingerprints?.unresumed ?? [] {
                self.session.state.fingerprints?.remove(stale)
                self.removeReceipt(stale)
            }
        }
        self.session.state.failedPrimary?.removeReceipt(packetID)
        self.scheduleStoring()
    }

    /// An error in PUBREC frees the identifier without a PUBREL.
    func onRefused(_ packetID: UInt16) {
        guard !self.hasReceipt(packetID) else { return }
        self.session.state.fingerprints?.remove(packetID)
        self.scheduleStoring()
    }

    private func hasReceipt(_ packetID: UInt16) -> Bool {
        self.session.state.received.contains(packetID)
            || self.session.state.failedPrimary?.hasReceipt(packetID) == true
    }

    private func removeReceipt(_ packetID: UInt16) {
        self.session.state.failedPrimary?.removeReceipt(packetID)
        _ = self.session.state.unconfirmed.remove(packetID)
        if self.session.state.received.remove(packetID) { self.shard.journal.forgetReceipt(packetID, of: self.session) }
    }

    // MARK: Storage

    /// Stores the changed fingerprints. Call it before the journal is submitted, so that a receipt is never stored
    /// without its fingerprint.
    func storeChanges() {
        self.session.hasUnstoredFingerprints = false
        for group in self.session.state.fingerprints?.takeChangedGroups() ?? [] { self.store(group) }
    }

    func storeAll() {
        for group in self.session.state.fingerprints?.groups ?? [] { self.store(group) }
    }

    func deleteAllStored() {
        let number = self.session.state.storedNumber
        guard number != 0 else { return }
        for group in self.session.state.fingerprints?.groups ?? [] {
            self.shard.journal.store(.delete(.setting(StoredFingerprints.name(session: number, group: group))))
        }
    }

    func replace(with fingerprints: ReceiptFingerprints?) {
        self.deleteAllStored()
        self.session.state.fingerprints = fingerprints
        self.storeAll()
    }

    private func scheduleStoring() {
        guard !self.session.hasUnstoredFingerprints, self.session.state.fingerprints?.hasChanges == true else { return }
        self.session.hasUnstoredFingerprints = true
        self.shard.pending.dirtyFingerprints.append(self.session)
        self.shard.beginTick()
    }

    private func store(_ group: UInt16) {
        let number = self.session.state.storedNumber
        guard number != 0, let fingerprints = self.session.state.fingerprints else { return }
        self.shard.journal.store(StoredFingerprints.change(session: number, group: group, of: fingerprints))
    }
}
