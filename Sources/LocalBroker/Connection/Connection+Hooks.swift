import Logging
import NIOCore
import Protocol
import Support
import Synchronization

/// What all hooks have in common: how a connection asks one, and waits for it.
extension Connection {
    /// The hooks of a client; nil if there are none.
    @inline(__always)
    func hooks(of access: ClientAccess) -> ClientHooks? {
        guard !self.isBridgeLink else { return nil }
        if access.mayHaveHooks { access.set(ClientHooks(self.shard.shared.configuration.hooks)) }
        return access.hooks
    }

    /// Has what hooks may want to know of a client kept from the beginning. Called before its CONNECT is handled.
    func expectHooks() {
        guard !self.shard.shared.configuration.hooks.isEmpty else { return }
        self.shard.shared.access.keepsClientInfo.store(true, ordering: .relaxed)
    }

    /// Asks a hook about several things, one after another.
    ///
    /// - Parameters:
    ///   - isWhole: all outcomes are needed at once.
    ///   - then: called on this loop, also if the connection has ended meanwhile.
    @discardableResult
    func ask<Answer: Sendable>(
        _ hooks: ClientHooks,
        count: Int,
        isWhole: Bool = true,
        call: @escaping @Sendable (Int) async throws -> Answer,
        then: @escaping (Connection, [HookSeries<Answer>.Outcome]) -> Void
    ) -> HookSeries<Answer> {
        let bound = NIOLoopBound((connection: self, then: then), eventLoop: self.shard.eventLoop)
        let series = HookSeries(
            count: count,
            timeout: hooks.timeout,
            isWhole: isWhole,
            pool: self.shard.shared.access.questions,
            origin: self.remote.origin,
            loop: self.shard.eventLoop,
            call: call,
            then: { outcomes in
                let (connection, then) = bound.value
                connection.shard.beginTick()
                then(connection, outcomes)
            }
        )
        series.start()
        return series
    }

    /// Counts and logs that a hook gave no verdict, or made a mistake.
    func noteHookFailure(_ what: String, _ reason: String) {
        guard let unsaid = self.shard.shared.access.questions.hooks.noteFailure(self.shard.now) else { return }
        var metadata = self.metadata
        if unsaid > 0 { metadata["unsaid"] = "\(unsaid)" }
        self.shard.logger.error("the hook for \(what) failed: \(reason.logged)", metadata: metadata)
    }

    /// The reason that a hook gives, if such a packet can carry it.
    static func reason(_ reason: ReasonCode, in type: PacketType) -> ReasonCode {
        reason.isError && reason.isAllowed(in: type, from: .server) ? reason : .notAuthorized
    }

    // MARK: Waiting

    /// Whether a packet must wait for what a hook is being asked about. If so it is handled again afterwards.
    func waitsForHook() -> Bool {
        guard let hooks = self.clientAccess?.hooks, hooks.isBusy else { return false }
        self.holdBack(behind: hooks)
        return true
    }

    /// The current packet must not overtake what a hook is being asked about.
    func holdBack(behind hooks: ClientHooks) {
        hooks.hasHeldBack = true
        if hooks.isRunning { self.stall(for: hooks) }
    }

    /// Handles no more packets until the hook has answered. The socket is read once more, as most hooks answer soon and to stop
    /// reading costs two system calls.
    func stall(for hooks: ClientHooks) {
        guard !self.isStalled else { return }
        self.inbound.isStalled = true
        hooks.hasStalled = true
    }

    func endStall(for hooks: ClientHooks) {
        guard hooks.hasStalled else { return }
        hooks.hasStalled = false
        self.inbound.isStalled = false
    }

    /// The hook has answered. Handles what waited, and reads again.
    func goOn(after hooks: ClientHooks, _ access: ClientAccess) {
        hooks.review = nil
        hooks.isRunning = false
        hooks.hasHeldBack = false
        access.isAsking = false
        self.endStall(for: hooks)
        guard self.isOpen else { return }
        // If a receiver does not keep up, reading goes on when that stall ends.
        if !self.isStalled {
            self.inbound.backoff.reset()
            if self.shard.now < access.endDeadline { self.resume() }
        }
        // A connection that the client has closed was kept only for these packets.
        if self.isEnding, !access.isAsking { self.onClosed() }
    }
}
