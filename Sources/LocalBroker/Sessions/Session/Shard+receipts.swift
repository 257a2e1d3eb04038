import NIOCore
import Protocol
import Synchronization

/// Tracks the QoS 2 messages that clients have sent and not released, across disconnects and restarts.
///
/// A message and its receipt are stored atomically, but only the process that received the message knows whether the
/// peers have it too. After a restart, a retransmitted message therefore goes to the peers again: some may get it
/// twice, but none misses it.
extension Shard {
    /// A packet identifier that no message can have. A stored receipt with this identifier means that the peers have
    /// the messages of all the session's other receipts.
    static let confirmationID: UInt16 = 0

    // MARK: Offline clients

    /// Records which peer confirmations are outstanding when a client's connection ends.
    ///
    /// - Parameter promises: the peers' confirmations that are missing.
    func noteOpenReceipts(of session: Session, _ promises: [PeerPromise]) {
        PublisherReceipts(shard: self, session: session).onDisconnected()
        if session.state.received.count == 0 { session.state.openReceipts = nil }
        guard !promises.isEmpty else { return }
        let earlier = session.state.openReceipts
        let receipts = OpenReceipts(count: promises.count + (earlier == nil ? 0 : 1))
        earlier?.whenDone { receipts.onOne(isConfirmed: $0) }
        for promise in promises { promise.afterwards.append { receipts.onOne(isConfirmed: $0) } }
        session.state.openReceipts = receipts
    }

    /// Stores the fact that the peers have all messages of an offline client, as soon as they do. The client may
    /// reconnect after a restart.
    func storeConfirmation(of session: Session) {
        guard session.state.storedNumber != 0, session.state.received.count > 0, session.state.unconfirmed.count == 0,
            !session.state.isConfirmationStored
        else { return }
        guard let receipts = session.state.openReceipts else { return self.putConfirmation(of: session) }
        let bound = NIOLoopBound(session, eventLoop: self.eventLoop)
        let mailbox = self.shared.mailboxes[self.index]
        let generation = session.timers.generation
        receipts.whenDone { areConfirmed in
            guard areConfirmed else { return }
            mailbox.post(
                .command { shard in
                    let session = bound.value
                    guard session.phase == .present, session.connection == nil, session.timers.generation == generation,
                        session.state.received.count > 0, !shard.isStopping
                    else { return }
                    session.state.openReceipts = nil
                    shard.storeConfirmation(of: session)
                }
            )
        }
    }

    private func putConfirmation(of session: Session) {
        session.state.isConfirmationStored = true
        self.journal.store(
            .put(.receipt(Stored.Receipt(session: session.state.storedNumber, packetID: Self.confirmationID)))
        )
    }

    /// Deletes the stored confirmation, which is no longer valid because the set of unreleased messages has changed.
    func forgetConfirmation(of session: Session) {
        guard session.state.isConfirmationStored else { return }
        session.state.isConfirmationStored = false
        self.journal.store(.delete(.receipt(session: session.state.storedNumber, packetID: Self.confirmationID)))
    }

    /// Calls `body`, on this loop, when all messages of a session's receipts are stored and confirmed by the peers, or
    /// the wait for them was given up. Only then may another node take over the session and its acknowledgements.
    func whenReceiptsAreSafe(of session: Session, _ body: @escaping () -> Void) {
        guard session.state.received.count > 0 else { return body() }
        guard let receipts = session.state.openReceipts else { return self.whenMessagesAreStored(of: session, body) }
        let bound = NIOLoopBound((session: session, body: body), eventLoop: self.eventLoop)
        let mailbox = self.shared.mailboxes[self.index]
        receipts.whenDone { _ in
            mailbox.post(.command { $0.whenMessagesAreStored(of: bound.value.session, bound.value.body) })
        }
    }

    /// Calls `body` after an attempt to store the messages. If the write fails, the receipts do not migrate with the
    /// session. The destination would otherwise acknowledge the retransmission of a message that is only in this node's
    /// memory.
    private func whenMessagesAreStored(of session: Session, _ body: @escaping () -> Void) {
        guard self.shared.storage != nil else { return body() }
        self.journal.requireWrite()
        let promise: StoragePromise = self.journal.awaitStorage()
        promise.afterwards.append {
            if promise.outcome != .stored || promise.isPartial {
                RecoveryBranch.unstoredReceiptsStayBehind.mark()
                session.state.unconfirmed = session.state.received
            }
            body()
        }
    }
}
