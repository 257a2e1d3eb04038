import NIOCore
import Protocol
import Synchronization

/// Sends the messages of a connection's replay cursors. `ReplaySnapshot` has the overview.
extension ReplayShell {
    /// For how long a client may leave its replay unread while the budget is nearly used up.
    private static let unreadTimeout: TimeAmount = .seconds(2)

    /// Sends replayed messages while the client keeps up, and the waiting live messages after the last one.
    ///
    /// - Returns: whether all replays have ended.
    func pump(to session: Session) -> Bool {
        while let round = self.progress.sending.first {
            guard round.cursor?.isAtEnd == false else {
                self.progress.end(round, now: self.shard.nowMilliseconds)
                continue
            }
            guard self.acceptsReplayedMessage(for: session), self.connection.takeReplayTurn() else { return false }
            self.shard.replayTurns.spend(self.sendNext(of: round, to: session) + ReplayTurns.stepBytes)
        }
        if !session.state.queue.hasUnsent { self.progress.queuedCopies = nil }
        guard !self.progress.isPending else { return false }
        self.releaseHeldMessages(to: session)
        return true
    }

    /// Copies the rest of the replays into the session's queue, because a live message is about to be stored there.
    /// They may fill half of the queue, so that they displace no acknowledged message.
    func queueReplays(for session: Session) {
        let shard = self.shard
        // A resumed session's replay has only QoS 0 messages, which are sent behind the queue anyway.
        for round in self.progress.sending where !round.isResumed {
            let copies = self.progress.queuedCopies ?? ReplayBudget.Reservation(of: self.progress.replay.budget)
            self.progress.queuedCopies = copies
            var hasRoom = shard.limits.memoryLevel == 0
            while round.cursor?.isAtEnd == false {
                guard hasRoom, shard.limits.retainedQueueBudget.isAvailable(at: shard.now),
                    session.state.queue.waitingCount < shard.configuration.maximumQueuedMessages / 2,
                    session.state.queue.byteCount < shard.limits.queuedBytesMax / 2
                else { return self.abandonReplays(of: session) }
                let bytes = self.sendNext(of: round, to: session, isPaced: false)
                shard.limits.retainedQueueBudget.spend(bytes + ReplayTurns.stepBytes)
                hasRoom = copies.grow(by: bytes + SessionQueue.entryBytes)
            }
            self.progress.end(round, now: shard.nowMilliseconds)
        }
    }

    /// Ends all replays early. The caller must release the live messages that wait for them.
    func abandonReplays(of session: Session) {
        if !self.progress.sending.isEmpty {
            self.noteIncompleteReplay()
            // The replays may not have reached the retained values that they were to provide.
            session.state.retained.updateAll { $0.replayed = ReplayedValues() }
        }
        self.progress.endAllRounds(now: self.shard.nowMilliseconds)
    }

    func noteIncompleteReplay() {
        if !exchange(&self.progress.hasCountedOverflow, with: true) {
            self.shard.note(.failoverReplay, self.connection.metadata)
        }
    }

    /// Ends the replays of a client that does not read, if others need their memory.
    func watchReplay() {
        guard !self.progress.sending.isEmpty, !exchange(&self.progress.isWatched, with: true) else { return }
        let steps = self.progress.steps
        self.shard.eventLoop.assumeIsolated().scheduleTask(in: Self.unreadTimeout) {
            self.progress.isWatched = false
            guard self.connection.replayProgress === self.progress, let session = self.connection.session else {
                return
            }
            guard self.progress.steps == steps, !self.shard.replayTurns.isWaiting(self.connection.id),
                self.progress.replay.budget.isTight
            else {
                return self.watchReplay()
            }
            self.shard.beginTick()
            self.abandonReplays(of: session)
            self.connection.pump()
        }
    }

    private func acceptsReplayedMessage(for session: Session) -> Bool {
        self.connection.acceptsMessages && session.phase == .present
            && session.state.queue.waitingCount < self.shard.retainedChunkCount
            && session.state.queue.byteCount < self.shard.limits.queuedBytesMax / 2
            && self.connection.linkHasRoom(for: session)
    }

    /// Advances a round's cursor by one step.
    ///
    /// - Parameter isPaced: the connection has room, so a QoS 0 message need not be queued.
    /// - Returns: the size of the message.
    private func sendNext(of round: ReplayRound, to session: Session, isPaced: Bool = true) -> Int {
        guard let step = round.cursor?.next() else { return 0 }
        self.progress.steps += 1
        var bytes = 0
        let output: ReplayStep.Output = { message, receiver in
            bytes += MessageRecord.size(of: message)
            self.sendReplayed(message, receiver, to: session, isPaced: isPaced)
        }
        ReplayStep(round: round, progress: self.progress, session: session, shard: self.shard).run(step, output)
        return bytes
    }

    private func sendReplayed(_ message: MessageView, _ receiver: ReplayReceiver, to session: Session, isPaced: Bool) {
        var message: MessageView = message
        let copy: SharedPayload? = message.sharePayload(among: 1)
        let payload: SharedPayload? = copy.map { .equal(to: $0.bytes) }
        defer { withExtendedLifetime((copy, payload)) {} }
        if let payload { message.setBody(payload) }
        receiver.withIdentifiers(message) { message, options in
            guard receiver.qos != .atMostOnce || session.state.queue.hasUnsent || !isPaced else {
                return self.connection.paced { self.connection.send(message, options) }
            }
            var context = PublishContext()
            self.connection.delivery.enqueue(message, for: session, options, &context)
            self.connection.retained.closeGateBehindQueue(of: session)
        }
    }
}
