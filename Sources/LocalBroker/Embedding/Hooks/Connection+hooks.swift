import Logging
import NIOCore
import Protocol
import Support
import Synchronization

/// The code that all hooks share: calling a hook and waiting for its result.
extension Connection {
    /// The hooks of a client; nil if there are none.
    @inline(__always)
    func hooks(of access: ClientAccess) -> ClientHooks? {
        guard !self.isBridgeLink else { return nil }
        if access.mayHaveHooks { access.set(ClientHooks(self.shard.shared.configuration.hooks)) }
        return access.hooks
    }

    /// Makes the broker keep the CONNECT data that hooks may need. Called before CONNECT is handled.
    func expectHooks() {
        guard !self.shard.shared.configuration.hooks.isEmpty else { return }
        self.shard.shared.access.keepsClientInfo.store(true, ordering: .relaxed)
    }

    /// Calls a hook for `count` items, one after another.
    ///
    /// - Parameters:
    ///   - deliversTogether: whether `then` must receive all outcomes in one call.
    ///   - then: called on the connection's event loop, even if the connection has ended in the meantime.
    @discardableResult
    func callHook<Response: Sendable>(
        _ hooks: ClientHooks,
        count: Int,
        deliversTogether: Bool = true,
        call: @escaping @Sendable (Int) async throws -> Response,
        then: @escaping (Connection, [HookSeries<Response>.Outcome]) -> Void
    ) -> HookSeries<Response> {
        let bound = NIOLoopBound((connection: self, then: then), eventLoop: self.shard.eventLoop)
        let series = HookSeries(
            count: count,
            timeout: hooks.timeout,
            deliversTogether: deliversTogether,
            pool: self.shard.shared.access.checks,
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

    /// Counts and logs a hook that failed or returned an invalid result.
    func noteHookFailure(_ what: String, _ reason: String) {
        guard let unsaid = self.shard.shared.access.checks.hooks.noteFailure(self.shard.now) else { return }
        var metadata = self.metadata
        if unsaid > 0 { metadata["unsaid"] = "\(unsaid)" }
        self.shard.logger.error("the hook for \(what) failed: \(reason.logged)", metadata: metadata)
    }

    /// Returns a hook's reason code if it is an error that this packet type can carry, and `notAuthorized` otherwise.
    static func reason(_ reason: ReasonCode, in type: PacketType) -> ReasonCode {
        reason.isError && reason.isAllowed(in: type, from: .server) ? reason : .notAuthorized
    }

    // MARK: Waiting

    /// Whether a packet must wait for a running hook. If so, the packet is handled again after the hook returns.
    func waitsForHook() -> Bool {
        guard let hooks = self.clientAccess?.hooks, hooks.isBusy else { return false }
        self.holdBack(behind: hooks)
        return true
    }

    /// Keeps the current packet from overtaking those that a hook is processing.
    func holdBack(behind hooks: ClientHooks) {
        hooks.hasHeldBack = true
        if hooks.isRunning { self.stall(for: hooks) }
    }

    /// Handles no more packets until the hook has returned. Socket reads are not paused yet, so one more read may
    /// occur: most hooks return quickly, and pausing reads costs two system calls.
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

    /// Resumes reading after the hook has returned, and first handles the packets that have waited.
    func resumeInput(after hooks: ClientHooks, _ access: ClientAccess) {
        hooks.review = nil
        hooks.isRunning = false
        hooks.hasHeldBack = false
        access.isAuthorizing = false
        self.endStall(for: hooks)
        guard self.isOpen else { return }
        // If the connection is stalled for a slow subscriber, reading resumes when that stall ends.
        if !self.isStalled {
            self.inbound.backoff.reset()
            if self.shard.now < access.endDeadline { self.resume() }
        }
        // If the client has closed the connection, it was kept open only to handle the waiting packets.
        if self.isEnding, !access.isAuthorizing { self.onClosed() }
    }
}
