/// Keeps QoS 0 messages from overtaking queued messages on a slow link. `LinkGate` explains the mechanism.
extension Connection {
    /// Creates the gate if the message that has just been queued waits for the link.
    @inline(never)
    func closeLinkGate(of session: Session) {
        if self.linkGate == nil, self.waitsForLink(session) { self.linkGate = LinkGate() }
    }

    /// Sends all held messages at once, and removes the gate.
    @inline(never)
    func openLinkGate() {
        guard let gate = self.linkGate.take() else { return }
        while !gate.isEmpty { self.sendOldest(of: gate) }
    }

    /// - Returns: false if the caller must send the QoS 0 message now.
    @inline(never)
    func holdForLink(_ message: MessageView, retain: Bool, identifier: UInt32, _ session: Session) -> Bool {
        // Holding must not lose a message. It could expire here, or a failover replay could take it for delivered.
        // It must not copy a shared payload either.
        guard let gate = self.linkGate, !gate.isEmpty || self.waitsForLink(session), self.isPumping(session),
            message.bodyCount < SharedPayload.bytesMin,
            message.expiry == 0, !session.followsReplay, self.shard.limits.memoryLevel == 0
        else {
            self.openLinkGate()
            return false
        }
        gate.hold(message, retain: retain, subscriptionIdentifier: identifier)
        // The send buffer must have room for all held messages.
        let bytesMax = max(0, min(LinkGate.bytesMax, self.shard.limits.queuedBytesMax / 2 - self.backlog))
        while gate.byteCount > bytesMax { self.sendOldest(of: gate) }
        return true
    }

    /// Sends the oldest held message if it precedes the next queued message, and returns whether it did.
    @inline(never)
    func sendDueMessage(of session: Session) -> Bool {
        guard let gate = self.linkGate, gate.isDue(waitingCount: session.state.queue.waitingCount) else { return false }
        self.paced { self.sendOldest(of: gate) }
        return true
    }

    /// Gives held messages the room on the link that the queue cannot use, and removes the gate after the last one.
    @inline(never)
    func drainLinkGate(of session: Session) {
        guard let gate = self.linkGate, !self.waitsForLink(session) else { return }
        while !gate.isEmpty, self.acceptsNextMessage(of: session) { self.paced { self.sendOldest(of: gate) } }
        if gate.isEmpty { self.linkGate = nil }
    }

    /// Whether the next queued message would be sent if the link had room.
    private func waitsForLink(_ session: Session) -> Bool {
        session.state.queue.canSend(window: session.window) || session.state.queue.canResend(window: session.window)
    }

    private func isPumping(_ session: Session) -> Bool {
        !self.isParked && !session.pausesForJobs && session.jobsInTransit == nil
    }

    private func sendOldest(of gate: LinkGate) {
        gate.takeOldest { message, retain, identifier in
            guard self.authorization.queueFilter?.allows(message.topic) != false else { return }
            self.sendNow(message, retain: retain, subscriptionIdentifier: identifier)
        }
    }
}
