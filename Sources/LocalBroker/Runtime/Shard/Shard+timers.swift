import NIOCore

/// Timers of connections and offline sessions.
extension Shard {
    enum Timer {
        case connection(UInt64)
        /// The delayed will or the expiry of an offline session.
        case session(token: UInt64, generation: UInt64, slot: UInt32)
    }

    private static let timersPerTurn: Int = 512
    private static let timerPause: TimeAmount = .microseconds(200)

    /// Schedules a call of `look` for when the timer is due. A distant timer is first checked at the whole second
    /// before it is due.
    ///
    /// - Returns: the time of that call.
    @discardableResult
    func schedule(_ timer: Timer, at due: NIODeadline) -> NIODeadline {
        let (time, isFirst) = self.timers.schedule(timer, at: due, now: self.now)
        if isFirst {
            let bound = NIOLoopBound(self, eventLoop: self.eventLoop)
            self.eventLoop.scheduleTask(deadline: time) { bound.value.onTimers(at: time) }
        }
        return time
    }

    /// Handles due timers in turns. After a network outage, the keep alives, wills and sessions of thousands of clients
    /// can be due at the same time.
    func look(at timers: ArraySlice<Timer>) {
        for timer in timers.prefix(Self.timersPerTurn) { self.look(at: timer) }
        guard timers.count > Self.timersPerTurn else { return }
        self.afterPause { self.look(at: timers.dropFirst(Self.timersPerTurn)) }
    }

    /// Continues long work in a new tick, after the loop has served its sockets.
    func afterPause(_ body: @escaping () -> Void) {
        // A loop reads its sockets only when no task is ready. The first delay waits for the end of the tick, which
        // would otherwise use up the pause.
        self.eventLoop.assumeIsolated().scheduleTask(in: Self.pauseTime) {
            _ = self.eventLoop.assumeIsolated().scheduleTask(in: Self.timerPause) {
                self.beginTick()
                body()
            }
        }
    }

    private func look(at timer: Timer) {
        switch timer {
        case .connection(let id): self.connections[id]?.onTimer()
        case .session(let token, let generation, let slot):
            guard let session = self.session(inSlot: slot, token: token, generation: generation) else { return }
            self.onTimer(of: session)
        }
    }

    /// The session that a timer was set for, if its client has stayed offline since then.
    private func session(inSlot slot: UInt32, token: UInt64, generation: UInt64) -> Session? {
        guard let session = self.sessions[slot: slot], session.location.token == token, session.connection == nil,
            session.phase == .present, session.timers.generation == generation,
            self.sessions[session.clientID] === session
        else { return nil }
        return session
    }

    /// Housekeeping for the whole broker, every second on the first shard.
    private func onSecond() {
        self.beginTick()
        self.purgeRetained()
        self.watchClocks()
        self.wills.renewContested()
        self.confirmations.releaseOverdueAcknowledgements()
        self.shared.storageFault.update(isFailing: self.shared.storage?.isFailing == true, now: self.now)
        self.shared.pressure.onSecond()
        self.shared.connectedSubscribers.review(self.shared)
        self.shared.abandoned.review(self.shared, now: self.nowMilliseconds)
        if self.now.seconds.isMultiple(of: SilentSubscribers.reviewSeconds) {
            for mailbox in self.shared.mailboxes { mailbox.post(.command { SilentSubscribers.review($0) }) }
        }
        self.awaitSecond()
    }

    /// Schedules the next `onSecond` for a whole second. Idle clients are checked at whole seconds too, so an idle loop
    /// wakes up only once per second.
    func awaitSecond() {
        let bound = NIOLoopBound(self, eventLoop: self.eventLoop)
        self.eventLoop.scheduleTask(deadline: self.eventLoop.now.nextSecond) { bound.value.onSecond() }
    }
}

extension NIODeadline {
    /// Whole seconds since the clock's start.
    var seconds: Int { Int(self.uptimeNanoseconds / 1_000_000_000) }

    /// The next whole second of the clock.
    var nextSecond: NIODeadline { .uptimeNanoseconds((self.uptimeNanoseconds / 1_000_000_000 + 1) * 1_000_000_000) }
}
