import Protocol

/// Applies a client's current subscriptions and permissions to one step of its `ReplayCursor`.
struct ReplayStep {
    typealias Output = (MessageView, ReplayReceiver) -> Void

    let round: ReplayRound
    let progress: ReplayProgress
    let session: Session
    let shard: Shard

    /// Calls `output` if the client gets a message. The message's pointers are valid only during the call.
    func run(_ step: ReplayCursor.Step, _ output: Output) {
        // This call may interrupt a publish, whose other receivers must not get the encodings cached for this message.
        self.shard.delivery.beginMessage()
        defer { self.shard.delivery.beginMessage() }
        switch step {
        case .message(let segment, let index, let isValue):
            let isOwn = segment.items[index].publisher == self.session.publisherHash
            segment.withMessage(at: index) { message in
                guard !self.replay(message, isOwn: isOwn, isValue: isValue, output), isValue,
                    let entry = self.shard.shared.retained.entry(topic: message.topic)
                else { return }
                self.send(entry, supersedes: false, output)
            }
        case .value(let entry, let supersedes): self.send(entry, supersedes: supersedes, output)
        }
    }

    /// - Returns: whether the client gets the message.
    private func replay(_ message: MessageView, isOwn: Bool, isValue: Bool, _ output: Output) -> Bool {
        var (message, receiver, isWanted) = (message, ReplayReceiver(), false)
        let matches = self.progress.subscriptions.matches(message.topic)
        for match in matches where match.round === self.round {
            guard let current = self.current(match), !isOwn || !current.options.noLocal else { continue }
            let wantsValue = isValue && match.subscription.wantsRetained && !message.payload.isEmpty
            guard match.isReplayed || wantsValue else { continue }
            receiver.join(current, for: message)
            receiver.retain = receiver.retain || wantsValue
            isWanted = isWanted || match.isReplayed
        }
        guard isWanted, self.round.covers(receiver.qos), self.mayDeliver(message) else { return false }
        self.round.onReplayed(message.id)
        self.progress.onDelivered(message.id, now: self.shard.nowMilliseconds)
        // A copy for a further identifier has no identity, so that the session does not drop it as a duplicate.
        if matches.first?.round !== self.round { message.id = .absent }
        output(message, receiver)
        return true
    }

    private func mayDeliver(_ message: MessageView) -> Bool {
        let now = self.shard.nowMilliseconds
        if message.id.isWill, self.shard.shared.wills.isSuperseded(message.id, asOf: .max) { return false }
        return message.remainingExpiry(nowMilliseconds: now) != 0 && self.shard.mayRead(message.topic, self.session)
            && self.shard.delivery.hook?.allows(message, to: self.session, nowMilliseconds: now) != false
    }

    /// Sends a retained value to the subscriptions that asked for it. If it supersedes a replayed message, the others
    /// get it too, so that they do not end with an old value. A deleted value is sent as an empty message.
    private func send(_ entry: RetainedEntry, supersedes: Bool, _ output: Output) {
        let matches = entry.withTopic { self.progress.subscriptions.matches($0) }.filter {
            $0.round === self.round && self.current($0) != nil
                && (supersedes && $0.isReplayed || $0.subscription.wantsRetained && !entry.isTombstone)
        }
        guard let first = matches.first?.subscription else { return }
        func send(_ message: MessageView) {
            var receiver = ReplayReceiver(
                retain: !entry.isTombstone && matches.contains { $0.subscription.wantsRetained }
            )
            for current in matches.compactMap(self.current) { receiver.join(current, for: message) }
            output(message, receiver)
        }
        guard !entry.isTombstone else {
            let empty = UnsafeRawBufferPointer(start: nil, count: 0)
            return entry.withTopic { topic in
                guard self.shard.mayRead(topic, self.session) else { return }
                send(MessageView(topic: topic, properties: empty, payload: empty, qos: .atMostOnce, retain: true))
            }
        }
        let delivery = RetainedDelivery(filter: first.filter, options: first.options, subscriptionIdentifier: 0)
        self.shard.forEachMessage(in: RetainedChunk(entries: [entry], next: nil), of: delivery, for: self.session) {
            message,
            _ in send(message)
        }
    }

    /// The subscription as the session has it now; nil if the client has unsubscribed.
    private func current(_ match: ReplaySubscriptions.Match) -> HeldSubscription? {
        self.session.state.subscriptions[FilterKey(match.subscription.filter)]
    }
}
