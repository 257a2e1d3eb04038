import Logging
import NIOCore
import Protocol

/// Acknowledgements that must wait for the storage or for peers.
extension Connection {
    static let storageFails = "storage is temporarily unavailable"

    /// Acknowledges a message once storage and the peers have it, as far as `awaits` requires. All earlier
    /// acknowledgements are sent first.
    @inline(__always)
    func acknowledge(_ kind: AckKind, _ packetID: UInt16, after awaits: AckRequirements) {
        if awaits.storage || awaits.peers || !self.acknowledgements.isEmpty {
            self.hold(kind, packetID, .success, nil, after: awaits)
        } else {
            self.acknowledge(kind, packetID, .success)
        }
    }

    /// Queues an acknowledgement.
    func hold(
        _ kind: AckKind,
        _ packetID: UInt16,
        _ reason: ReasonCode,
        _ explanation: String?,
        after awaits: AckRequirements
    ) {
        defer {
            if self.shard.configuration.writeDelay > .zero,
                kind != .pubAck || self.acknowledgements.isNearWindow
            {
                self.shard.journal.skipWriteDelay(atPeersToo: awaits.peers)
            }
        }
        if kind == .pubAck, reason == .success, !awaits.peers, awaits.storage, let promise = self.shard.pending.promise,
            self.acknowledgements.extend(by: packetID, after: promise)
        {
            return
        }
        if kind == .pubAck { self.observePace() }
        let entry = PendingAcknowledgements.Entry(
            kind: kind,
            packetID: packetID,
            reason: reason,
            explanation: explanation,
            storage: awaits.storage ? self.shard.journal.awaitStorage(for: self) : nil,
            peers: awaits.peers ? self.shard.confirmations.awaitPeers(for: self) : nil,
            awaitsEarlierMessages: awaits.earlierMessages
        )
        self.acknowledgements.append(entry)
        if self.acknowledgements.isOverfull { self.onIdentifiersReused() }
    }

    /// Queues a PUBREL or PUBCOMP until this tick's changes are stored.
    func holdRelease(_ kind: AckKind, _ packetID: UInt16, _ reason: ReasonCode) {
        self.shard.journal.skipWriteDelay()
        let promise: StoragePromise = self.shard.journal.awaitStorage(for: self)
        self.releases.append(PendingReleases.Entry(kind: kind, packetID: packetID, reason: reason, storage: promise))
        if self.releases.isOverfull { self.onIdentifiersReused() }
    }

    func onIdentifiersReused() {
        self.log(.info, "disconnecting client: it reused packet identifiers that are still in flight")
        self.disconnect(.receiveMaximumExceeded)
    }

    private func observePace() {
        let publishers: WaitingPublishers = self.shard.shared.waitingPublishers
        let now: NIODeadline = self.shard.now
        if self.acknowledgements.observePublisher(isAnyReported: publishers.isAny(now: now), now: now) {
            publishers.report(isLocal: true, now: now)
        }
    }

    /// Sends the queued acknowledgements in order, stopping at the first one that still has to wait.
    func releaseAcknowledgements() {
        self.releasePublishAcks()
        while self.isOpen,
            let entry = self.releases.popReady(storeAgain: { self.shard.journal.awaitStorage(for: self) })
        {
            self.acknowledge(entry.kind, entry.packetID, entry.reason)
        }
    }

    private func releasePublishAcks() {
        while self.isOpen,
            let (entry, hasFailed) = self.acknowledgements.popReady(
                now: self.shard.now,
                keepsFailed: { self.delay.delaysUnstored() }
            )
        {
            if entry.awaitsEarlierMessages, !hasFailed { self.delayed?.lastProgress = self.shard.now }
            guard hasFailed || entry.explanation != nil else {
                for packetID in entry.packetIDs { self.acknowledge(entry.kind, packetID, entry.reason) }
                continue
            }
            for packetID in entry.packetIDs where self.isOpen {
                if hasFailed {
                    self.refuseUnstored(entry, packetID)
                } else {
                    self.acknowledge(entry.kind, packetID, entry.reason, explanation: entry.explanation)
                }
            }
        }
    }

    /// Sends an acknowledgement at once, with a reason string if the client wants one.
    func acknowledge(_ kind: AckKind, _ packetID: UInt16, _ reason: ReasonCode, explanation: String?) {
        self.respond(.ack(Ack(kind, packetID: packetID, reason: reason, properties: self.explained(explanation))))
    }

    /// Tells an MQTT 5 client that its message could not be stored.
    private func refuseUnstored(_ entry: PendingAcknowledgements.Entry, _ packetID: UInt16) {
        // An error in PUBREC frees the identifier at once.
        if entry.kind == .pubRec, let session = self.session, session.state.received.remove(packetID) {
            self.shard.journal.forgetReceipt(packetID, of: session)
            PublisherReceipts(shard: self.shard, session: session).onRefused(packetID)
        }
        if entry.reason == .success {
            self.acknowledge(entry.kind, packetID, .quotaExceeded, explanation: Self.storageFails)
        } else if entry.explanation == nil {
            self.acknowledge(entry.kind, packetID, entry.reason)
        } else {
            self.acknowledge(entry.kind, packetID, entry.reason, explanation: entry.explanation)
        }
    }
}
