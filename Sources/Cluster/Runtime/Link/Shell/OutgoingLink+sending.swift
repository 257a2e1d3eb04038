import DunlinClusterCore
import LocalBroker
import Logging
import NIOCore
import Support

/// The path of messages from the broker to the peer: when they are queued and sent, and how the broker learns that the
/// peer has them.
extension OutgoingLink {
    /// The broker has collected messages. Called at most once a tick.
    func onPending() {
        guard self.phase != .stopped else { return }
        guard self.isSending, self.channel?.isWritable == true else { return self.collect() }
        let now = self.hub.loop.now
        switch self.flushing.decide(pending: self.outlet.pendingCount, now: now) {
        case .nothing:
            break
        case .now:
            self.collect()
            self.drain()
            self.flushing.onFlushed(at: now)
        case .at(let deadline):
            guard !self.isFlushTimerArmed else { return }
            self.isFlushTimerArmed = true
            self.hub.loop.assumeIsolated().scheduleTask(deadline: deadline) { [weak self] in
                guard let self else { return }
                self.isFlushTimerArmed = false
                self.onPending()
            }
        }
    }

    /// Queues the messages that the broker has collected.
    func collect() {
        if self.outlet.pendingCount > 0 { self.enqueue(self.outlet.take().records) }
    }

    /// Queues records that the outlet has counted.
    func enqueue(_ records: ByteBuffer) {
        do throws(LinkError) {
            try self.sender.enqueue(records, isBounded: self.outlet.backing != nil)
            if let primary = self.primary { self.hub.keep(records, for: primary) }
        } catch {
            self.hub.logUndecodable(error)
        }
        self.reportProgress()
    }

    /// Whether the peer has acknowledged all messages so far, or the link is down.
    func isDelivered() -> Bool {
        self.collect()
        return self.phase != .up || self.sender.outstandingMessages == 0
    }

    /// Sends a control message, after all messages that the broker has collected so far.
    ///
    /// - Parameter flushes: false to send it in the next turn, together with others.
    func send(control body: ByteBuffer, isLasting: Bool, flushes: Bool) {
        guard self.phase != .stopped else { return }
        self.collect()
        self.sender.enqueue(control: body, isLasting: isLasting)
        if flushes { self.drain() } else { self.scheduleDrain() }
    }

    /// Sends a frame without a sequence number, if the link is up.
    func send(_ frame: LinkFrame) {
        do throws(LinkError) {
            try self.feed?.send(frame)
        } catch {
            self.fail(error)
        }
    }

    /// Sends a retained value that the peer has not asked for. If the link is down, the next comparison of retained
    /// messages finds that the peer lacks the value.
    func send(retained record: [UInt8]) {
        do throws(LinkError) {
            try self.feed?.send(retained: record)
        } catch {
            self.fail(error)
        }
    }

    /// Tells the broker which messages the peer has, and whether to apply backpressure to publishers.
    func reportProgress() {
        if self.sender.finished > self.takenBefore, !self.hub.withheldAcknowledgements.contains(self.name) {
            self.outlet.onFinished(self.sender.finished - self.takenBefore)
        }
        let isCongested: Bool =
            self.sender.isCongested && !(self.phase == .up ? self.outlet.isBypassed : self.outlet.isDiverted)
        guard isCongested != self.wasCongested else { return }
        self.wasCongested = isCongested
        self.hub.logger.notice(
            self.wasCongested
                ? "peer is falling behind; applying backpressure to publishers"
                : self.sender.isCongested
                    ? "peer has stalled; backpressure released; storing its messages in the outbox"
                    : "peer has caught up; backpressure released",
            metadata: ["peer": "\(self.name.nodeDisplayName)", "bytes": "\(self.sender.bytes)"]
        )
        self.hub.host.setCongested(self.outlet, self.wasCongested)
    }

    /// Sends everything while the socket is writable, in turns of bounded length.
    func drain() {
        guard self.isSending, let feed = self.feed else { return }
        do throws(LinkError) {
            // Include retained messages only if no further turn is scheduled. Reading them is slow, and doing so after
            // each completed write would keep the loop from polling its sockets.
            let hasMore: Bool = try feed.fill(
                from: &self.sender,
                table: self.hub.ownTable,
                includesRetained: !self.isDrainScheduled,
                now: self.hub.loop.now
            )
            try feed.flush()
            if hasMore { self.scheduleDrain() }
        } catch {
            self.fail(error)
        }
    }

    /// The link is about to end. Frames that are waiting for the next turn are sent ahead of the `close` frame.
    func gatherDeferred() {
        guard self.isDrainScheduled, self.isSending, let feed = self.feed else { return }
        let table: OwnTable = self.hub.ownTable
        // An error can be ignored, because unsent messages stay in the sender with all other unacknowledged ones.
        _ = try? feed.fill(from: &self.sender, table: table, includesRetained: false, now: self.hub.loop.now)
    }

    private func scheduleDrain() {
        guard !self.isDrainScheduled else { return }
        self.isDrainScheduled = true
        let step: () -> Void = { [weak self] in
            self?.isDrainScheduled = false
            self?.drain()
        }
        let bound = NIOLoopBound(step, eventLoop: self.hub.loop)
        self.hub.scheduler.schedule(for: self) { bound.value() }
    }

    /// Called once every heartbeat interval, and at the start of a connection.
    func onHeartbeat(now: NIODeadline) {
        self.relieveIfUnreachable(now: now)
        if self.wasCongested, self.outlet.isBypassed { self.reportProgress() }
        guard self.isSending, let feed = self.feed else { return }
        guard now - self.lastHeard <= self.hub.configuration.idleMax else {
            return self.fail(LinkError(.unresponsive, "no data received from the peer"))
        }
        do throws(LinkError) {
            try feed.sendHeartbeat(sequence: self.sender.lastSentSequence, table: self.hub.ownTable)
        } catch {
            self.fail(error)
        }
    }

    /// Ends the backpressure from a member that is alive but has been unreachable for `stallMax`. The outbox then takes
    /// the publishers' messages. Without an outbox, the queue is dropped and counted as lost.
    private func relieveIfUnreachable(now: NIODeadline) {
        guard self.sender.isCongested, self.phase != .stopped, self.phase != .up,
            now - self.changedAt > self.hub.configuration.stallMax
        else { return }
        if let backing: any OutletBacking = self.outlet.backing {
            backing.divert()
            return self.reportProgress()
        }
        let shares = self.hub.takeShares(of: &self.sender, all: false)
        if shares.readableBytes > 0 { self.hub.host.redispatch(shares) }
        self.report(lost: self.sender.onPeerLost())
        self.sender.restart(stream: self.hub.nextStream())
        self.reportProgress()
    }
}
