package import NIOCore

/// A session that is migrating from this node to another. `MigrationCore` describes the migration as a whole.
///
/// Owned by the link loop, which keeps the session until the destination has stored it.
package final class DepartingSession {
    private let shard: Shard
    private let session: Session
    private let cutover: MigrationCutover
    /// Nil unless the session's queue is sent in pages.
    private var pages: PageSource?
    /// The session's subscriptions, encoded by `SessionImage`.
    package let subscriptions: ByteBuffer
    package var epoch: UInt64 { self.session.state.epoch }

    init(_ session: Session, _ cutover: MigrationCutover, shard: Shard) {
        self.shard = shard
        self.session = session
        self.cutover = cutover
        self.subscriptions = SessionImage.encode(session.state.subscriptions)
    }

    /// The migration that brought the session here, if lagging peers may still have messages that predate it.
    package var earlierMigration: UInt64? { self.shard.shared.laggingPeers.migration(at: self.session.subscriberID) }

    /// Records the marker of a peer, or of this node (nil). The destination accepts that node's messages from now on.
    package func onMarker(from origin: PeerSlot?) {
        self.cutover.onMarker(from: origin ?? MigrationCutover.ownOrigin, lastFanOut: self.shard.delivery.lastFanOut)
        self.cutover.connectionSerial = self.shard.shared.wills.serial
    }

    /// Forgets the slot's marker, because another node has taken over the peer slot and has not sent its own yet.
    package func forgetMarker(from origin: PeerSlot) {
        self.cutover.forgetMarker(from: origin)
    }

    /// Encodes the session, once it has all messages from before the markers. Messages that were already sent in pages
    /// are omitted.
    package func capture(_ done: @escaping (ByteBuffer) -> Void) {
        self.shard.delivery.afterFanOuts {
            self.cutover.isCaptured = true
            if let pages = self.pages { return self.captureRemainder(of: pages, done) }
            self.shard.tails.readAll(of: self.session) {
                self.shard.whenReceiptsAreSafe(of: self.session) {
                    // The migration may have been rolled back in the meantime.
                    guard self.session.cutover === self.cutover else { return }
                    done(SessionImage.encode(self.session.state, nowMilliseconds: self.shard.nowMilliseconds))
                }
            }
        }
    }

    /// Removes the session from this node once the destination has stored it.
    ///
    /// - Parameter keepsRoutes: lagging peers may still send messages for the session here, so its routes stay until
    ///   `forget`, and `takeResidual` collects the messages. Otherwise the routes are removed at once.
    package func leave(keepsRoutes: Bool) {
        self.shard.migration.leaveDeparted(self.session, self.cutover, keepsRoutes: keepsRoutes)
    }

    /// Whether lagging peers have sent messages that `takeResidual` has not returned yet.
    package var hasResidual: Bool { !self.cutover.residual.isEmpty }

    package var residualQueue: ResidualQueue? { self.cutover.residualQueue }

    /// The caller must retain the result until its `onEnded` is called.
    package func makeResidualQueue() -> ResidualQueue {
        ResidualQueue(of: self.session, self.cutover, shard: self.shard)
    }

    /// Encodes the messages that lagging peers have sent since the session was encoded, or since the last call. A copy
    /// is kept until the session has left, in case the migration is rolled back.
    ///
    /// The `ResidualQueue`, if there is one, keeps the messages under the number `chunk`.
    package func takeResidual(chunk: Int = 1, _ done: @escaping (ByteBuffer) -> Void) {
        self.afterAdded {
            // The migration may have been rolled back in the meantime.
            guard self.session.cutover === self.cutover else { return }
            let residual = self.cutover.residual
            if !self.cutover.hasLeft { self.cutover.earlyResidual.appendWaiting(of: residual) }
            self.cutover.residual = SessionQueue()
            self.cutover.residualQueue?.keep(residual, as: chunk)
            done(SessionImage.encode(messages: residual))
        }
    }

    /// Routes the messages that `takeResidual` would return to the session, wherever it is now.
    package func redirectResidual(_ done: @escaping () -> Void) {
        self.afterAdded {
            self.shard.beginTick()
            self.shard.delivery.redirect(
                exchange(&self.cutover.residual, with: SessionQueue()),
                of: self.session.clientID
            )
            done()
        }
    }

    /// Posts `body` to the mailbox, so that it runs after any residual messages that are waiting there from the
    /// session's previous migration.
    private func afterAdded(_ body: @escaping () -> Void) {
        let bound = NIOLoopBound(body, eventLoop: self.shard.eventLoop)
        self.shard.shared.mailboxes[self.shard.index].post(.command { $0.delivery.afterFanOuts(bound.value) })
    }

    /// Removes the remaining routes, because no peer will send further messages for the session here.
    package func forget() {
        self.shard.migration.removeResidualRoutes(self.session)
    }

    /// Rolls the migration back, because the destination has failed or declined the session. The session stays here
    /// with all messages that arrived for it in the meantime.
    package func takeBack() {
        self.session.occasional.onWanted = nil
        self.pages?.cancel()
        self.shard.migration.takeBack(self.session, self.cutover)
    }
}

/// Sending the queue in pages, before any marker. Callbacks are never synchronous, and none runs after `takeBack`.
extension DepartingSession {
    package var canPage: Bool { self.session.state.storedNumber != 0 }

    /// The size of the queue; 0 if it cannot be sent in pages.
    package var queuedBytes: Int { self.canPage ? self.session.state.queue.byteCount : 0 }

    /// Starts paging, and encodes a `QueueHead`.
    ///
    /// - Parameters:
    ///   - releases: whether to delete messages as soon as they are durable at the destination.
    ///   - lends: whether the destination is in this process, and so can borrow large payloads.
    package func head(releases: Bool, lends: Bool = false, _ done: @escaping (ByteBuffer) -> Void) {
        let pages: PageSource = PageSource(
            self.session,
            self.cutover,
            shard: self.shard,
            releases: releases,
            lends: lends
        )
        self.pages = pages
        pages.later {
            done(
                QueueHead.encode(
                    self.session.state,
                    subscriptions: self.subscriptions,
                    releases: pages.releases,
                    nowMilliseconds: self.shard.nowMilliseconds
                )
            )
        }
    }

    /// Encodes about `bytes` of the next messages. Calls may overlap, and complete in order.
    package func page(
        bytes: Int,
        _ done: @escaping (_ page: ByteBuffer, _ through: UInt64, _ isCaughtUp: Bool) -> Void
    ) {
        guard let pages = self.pages else { return }
        pages.read(bytes: bytes) { messages, isCaughtUp in
            done(pages.encode(messages), pages.cursor, isCaughtUp)
        }
    }

    /// Deletes the messages that the destination has reported as durable, if `head` was called with `releases`.
    package func release(through number: UInt64) {
        self.pages?.release(through: number)
    }

    /// Calls `body` at most once, when a client of this node is waiting for the session.
    package func whenWanted(_ body: @escaping () -> Void) {
        // The session must not retain itself through the callback.
        let notify: () -> Void = { [weak self] in
            guard let self else { return }
            self.afterAdded {
                if self.session.cutover === self.cutover { body() }
            }
        }
        guard !self.session.occasional.heldShardTransfers.contains(where: { $0.isForLocalClient }) else {
            return notify()
        }
        self.session.occasional.onWanted = notify
    }

    private func captureRemainder(of pages: PageSource, _ done: @escaping (ByteBuffer) -> Void) {
        guard self.session.cutover === self.cutover else { return }
        self.session.occasional.onWanted = nil
        pages.readRemainder { messages in
            self.shard.whenReceiptsAreSafe(of: self.session) {
                guard self.session.cutover === self.cutover else { return }
                let state: SessionState = self.session.state.replacingMessages(with: messages)
                var image: ByteBuffer = ByteBuffer(integer: SessionImage.afterPages)
                image.writeImmutableBuffer(SessionImage.encode(state, nowMilliseconds: self.shard.nowMilliseconds))
                done(image)
            }
        }
    }
}

@available(*, unavailable)
extension DepartingSession: Sendable {}
