import NIOCore
import Protocol
import Synchronization

/// Routes a message from its publisher to its receivers.
extension Delivery {
    /// Routes one message to all matching subscribers.
    ///
    /// - Parameters:
    ///   - source: the publisher's connection, to be slowed down if receivers do not keep up; nil if the publisher is
    ///     not a client of this shard.
    ///   - publisher: the publishing session.
    /// - Returns: whether the message was accepted, and what its acknowledgement must wait for.
    @discardableResult
    func publish(
        _ message: MessageView,
        from source: Connection? = nil,
        publisher: Session? = nil,
        _ context: PublishContext = PublishContext()
    ) -> Outcome {
        var message = message
        var context: PublishContext = context
        self.describePublisher(source, publisher, in: &context)
        let scope: PublishContext.Scope = context.scope
        if scope == .everyone {
            if self.isSparkplugAware, Sparkplug.isBirth(message.topic) { self.retainCertificate(of: message, &context) }
            self.identify(&message)
        }
        var outcome = Outcome()
        if message.retain, scope != .status, !self.retain(&message, from: source, publisher: publisher, &context) {
            // A client or the application can publish the message again, so it is refused completely. Nobody would
            // repeat a will or a QoS 0 message, and a bridge would retry forever, so those are delivered.
            if publisher?.lifecycle.origin == .application
                || message.qos != .atMostOnce && source != nil && publisher?.isBridge != true
            {
                outcome.isTaken = false
                return outcome
            }
            (message.retain, message.stamp) = (false, 0)
        }
        if message.retain, scope != .status {
            let isSilent = self.shared.disallowedTopics.isSilentDeletion(message)
            if scope == .everyone, !isSilent {
                self.recorder?.record(&message, from: publisher, at: self.shard.nowMilliseconds)
            }
            // Each peer keeps all retained messages, so it gets the message even without a subscription.
            if scope == .everyone, self.shared.peerCount.load(ordering: .relaxed) > 0 {
                self.forwardToAllPeers(message, &context)
            }
            if isSilent {
                outcome.conclude(context, source: source)
                return outcome
            }
        } else if scope == .everyone {
            self.recorder?.record(&message, from: publisher, at: self.shard.nowMilliseconds)
        }
        if self.shared.events.want(.published) { self.shard.events.notePublished(message, by: publisher, scope) }
        self.shard.enterTable()
        self.reader.match(topic: message.topic, into: &self.matches)
        guard !self.matches.isEmpty else {
            self.shard.events.noteUnrouted(message, by: publisher, scope)
            // A retained message goes to peers even without subscribers, and their links may be full.
            outcome.conclude(context, source: source)
            return outcome
        }
        // A redirected message may never reach the migration's source, so sessions must not refuse it. If it does reach
        // the source, the session's ledger removes the duplicate.
        if context.isFromLaggingPeer, message.id.isPresent, message.isRedirected { context.isFromLaggingPeer = false }
        self.publishSerial &+= 1
        self.beginMessage()
        let payload: SharedPayload? = message.sharePayload(among: self.matches.routeCount)
        defer { withExtendedLifetime(payload) {} }
        if self.mustQueue(message.qos, context) {
            self.collect(message, &context)
            self.queue(message, from: FanOut.Origin(shard: self.shard.index, connection: context.connection), &context)
        } else if self.matches.routeCount > Self.receiversAtOnceMin {
            self.shard.flushes.writeLater { self.deliverMatches(message, &context) }
        } else {
            self.deliverMatches(message, &context)
        }
        if !self.remoteShares.isEmpty {
            self.forwardShares(message, key: self.shareRequest(message, context).key, hops: 0, &context)
        }
        self.shard.flushes.flushOverdue()
        outcome.conclude(context, source: source)
        return outcome
    }

    /// Stores a retained message. If it does not fit, its topic is cleared instead, because the old value is outdated.
    private func retain(
        _ message: inout MessageView,
        from source: Connection?,
        publisher: Session?,
        _ context: inout PublishContext
    ) -> Bool {
        context.awaits.storage = self.shared.storage != nil
        self.shard.retainedPublishers.add(publisher, to: &message)
        let isOwn: Bool =
            context.scope == .everyone && (message.id.isWill || publisher?.lifecycle.origin == .application)
        var writer: AcceptedConnection? = isOwn && message.id.isWill ? message.id.connection : nil
        if let source, let publisher, source.epoch != 0 {
            writer = AcceptedConnection(publisher.clientID, epoch: source.epoch)
        }
        if self.shard.storeRetained(
            &message,
            isOwn: isOwn,
            writer: writer,
            isFromLaggingPeer: context.isFromLaggingPeer
        ) {
            return true
        }
        if self.shared.retained.entry(topic: message.topic)?.isTombstone == false {
            // The empty buffer is never read.
            let empty = UnsafeRawBufferPointer(start: nil, count: 0)
            let deletion = MessageView(
                topic: message.topic,
                properties: empty,
                payload: empty,
                qos: message.qos,
                retain: true
            )
            if self.publish(deletion).awaits.peers { context.awaits.peers = true }
        }
        return false
    }

    @inline(__always)
    func describePublisher(_ source: Connection?, _ publisher: Session?, in context: inout PublishContext) {
        if let source { (context.connection, context.isFromClient) = (source.id, true) }
        context.publisher = publisher.map { ObjectIdentifier($0) }
        if self.shareChooser.strategy == .hashClient { context.clientKey = Self.shareKey(of: publisher) }
    }

    @inline(__always)
    private func deliverMatches(_ message: MessageView, _ context: inout PublishContext) {
        if self.matches.runCount == 1, !context.isFromLaggingPeer, !context.hasOmissions {
            self.deliverRun(message, &context)
        } else {
            // Each subscriber gets one copy, even if several of its filters match. [MQTT-3.3.4-2]
            self.collect(message, &context)
            self.deliverJoined(message, &context)
        }
    }

    /// Delivers a message that only one filter has matched, so that no subscriber occurs twice.
    private func deliverRun(_ message: MessageView, _ context: inout PublishContext) {
        let routes = self.matches[0]
        let isShared = routes.count > 2
        if isShared { self.noteWork(routes.count, &context) }
        for route in routes {
            guard route.subscriber.isSession else {
                self.deliverToPeerOrGroup(message, by: route, collects: false, &context)
                continue
            }
            let receiver = CrossShardBuffer.Receiver(route, message: message)
            guard let session: Session = self.dispatch(message, by: route, to: receiver, &context) else { continue }
            self.deliver(message, to: session, receiver: receiver, isShared: isShared, &context)
        }
        self.finish(message, &context)
    }

    /// Collects the receivers of this shard, and hands the message to all other shards.
    private func collect(_ message: MessageView, _ context: inout PublishContext) {
        self.beginJoining()
        let isOnly = self.matches.runCount == 1
        // A session is listed in `LaggingPeers` before any route refers to its slot, so this covers all matches.
        let refusing: Set<SubscriberID>? =
            context.isFromLaggingPeer
            ? self.sessions(refusing: context.node) : context.hasOmissions ? self.omitted : nil
        for index in 0..<self.matches.runCount {
            for route in self.matches[index] {
                if refusing?.contains(route.subscriber) == true { continue }
                guard route.subscriber.isSession else {
                    self.deliverToPeerOrGroup(message, by: route, collects: true, &context)
                    continue
                }
                let receiver = CrossShardBuffer.Receiver(route, message: message)
                guard let session: Session = self.dispatch(message, by: route, to: receiver, &context) else { continue }
                if isOnly {
                    self.receivers.append(receiver)
                } else {
                    self.join(receiver, session: session)
                }
            }
        }
        self.finish(message, &context)
    }

    /// Passes the message on to the route's shard if that is another shard. Otherwise looks up the route's session.
    ///
    /// - Returns: the session, if it belongs to this shard and is to get the message.
    @inline(__always)
    private func dispatch(
        _ message: MessageView,
        by route: Route,
        to receiver: CrossShardBuffer.Receiver,
        _ context: inout PublishContext
    ) -> Session? {
        let shard = Int(route.subscriber.shard)
        guard shard == self.shard.index else {
            self.add(receiver, of: message, toShard: shard, &context)
            return nil
        }
        guard let session: Session = self.sessions[slot: receiver.slot] else { return nil }
        if route.options.noLocal, ObjectIdentifier(session) == context.publisher {
            if session.isBridge { self.shard.reconciler.histories.exclude(message.id, from: session) }
            return nil
        }
        if receiver.isAwaited { context.awaits.storage = true }
        return session
    }

    /// The sessions that refuse a peer's messages for now: see `LaggingPeers`.
    func sessions(refusing peer: PeerSlot) -> Set<SubscriberID> {
        guard !self.shared.laggingPeers.isEmpty, let name: String = self.outlets[Int(peer)]?.name else { return [] }
        return self.shared.laggingPeers.places(without: name)
    }

    func deliverToPeer(_ message: MessageView, by route: Route, _ context: inout PublishContext) {
        guard context.scope == .everyone else { return }
        if self.shared.stalledPeers.isAny, !route.options.isPersistent,
            self.shared.stalledPeers.contains(route.subscriber.slot)
        {
            return
        }
        self.add(CrossShardBuffer.Receiver(route, message: message), of: message, toShard: Shard.linkShard, &context)
    }

    /// Adds a receiver on another shard, or a peer. On the link shard, a peer gets the message at once. `finish` must
    /// follow.
    func add(
        _ receiver: CrossShardBuffer.Receiver,
        of message: MessageView,
        toShard shard: Int,
        _ context: inout PublishContext
    ) {
        if receiver.kind != .session, message.qos != .atMostOnce {
            self.noteForwarding(message, to: receiver, &context)
        }
        if shard == self.shard.index {
            self.forward(message, to: receiver, isOnly: self.matches.runCount == 1)
            return
        }
        if receiver.kind != .session, self.encode(message, for: receiver) { return }
        let bit: UInt64 = 1 << UInt64(shard)
        if receiver.isAwaited, receiver.kind == .session {
            context.awaits.storage = true
            // Only a client's QoS 1 message may be deferred. Any other must be stored atomically with a receipt, a link
            // position or a deletion.
            if message.qos == .atLeastOnce, context.isFromClient {
                self.shard.pending.confirmingShards |= bit
            } else {
                self.shard.pending.awaitedShards |= bit
            }
        }
        // Stall the publisher here, because a request from the other shard would arrive only after many more messages
        // have been read.
        if context.touchedShards == 0, receiver.qos != .atMostOnce, self.pressure.has(.slow, for: message),
            context.stall == nil
        {
            context.stall = .slowConsumer
        }
        let isFirst = context.touchedShards & bit == 0
        context.touchedShards |= bit
        self.withCrossShardBuffer(shard) { buffer in
            if isFirst { buffer.begin(publisher: context.connection) }
            buffer.add(receiver)
        }
    }

    /// - Returns: false if the message must go through the link shard's `CrossShardBuffer` instead.
    private func encode(_ message: MessageView, for peer: CrossShardBuffer.Receiver) -> Bool {
        // Another filter of the peer may ask for a higher QoS.
        let qos: QoS = self.matches.runCount == 1 ? self.qos(of: message, for: peer) : message.qos
        guard self.peerEncoder.add(message, qos: qos, for: peer, serial: self.publishSerial) else { return false }
        // The records are posted with the link shard's buffer, so it must be posted even if it is empty.
        self.withCrossShardBuffer(Shard.linkShard) { _ in }
        return true
    }

    /// The QoS at which a message goes to a peer. It is not lowered to 0 while the outbox delays messages, because it
    /// would then overtake its predecessors.
    @inline(__always)
    private func qos(of message: MessageView, for peer: CrossShardBuffer.Receiver) -> QoS {
        guard peer.qos == .atMostOnce, message.qos != .atMostOnce, message.groups.isEmpty else { return peer.qos }
        return self.shared.reconciliation.delaysForMerges.load(ordering: .relaxed) ? message.qos : peer.qos
    }

    /// Notes that a QoS 1 or 2 message goes to a peer.
    private func noteForwarding(
        _ message: MessageView,
        to receiver: CrossShardBuffer.Receiver,
        _ context: inout PublishContext
    ) {
        if receiver.isAwaited {
            context.awaits.peers = true
            self.shard.confirmations.awaitPeer(receiver)
        }
        if self.shared.congestedPeers.isAny,
            receiver.kind == .allPeers || self.shared.congestedPeers.contains(receiver.slot)
        {
            context.stall = .congestedLink
        } else if self.shared.pressure.has(.slow, for: message), context.stall != .congestedLink {
            context.stall = .slowConsumer
        }
    }

    /// Adds the message to each `CrossShardBuffer` that has receivers for it.
    func finish(_ message: MessageView, _ context: inout PublishContext) {
        while context.touchedShards != 0 {
            self.withCrossShardBuffer(context.touchedShards.trailingZeroBitCount) { $0.finish(message) }
            context.touchedShards &= context.touchedShards - 1
        }
    }

    // MARK: From other shards

    /// Delivers messages that another shard has matched with receivers of this one.
    ///
    /// - Parameter node: where they were published. It matters only to migrating sessions, which are on the link shard.
    func deliverPosted(_ buffer: ByteBuffer, from sender: Int, node: PeerSlot = MigrationCutover.ownOrigin) {
        CrossShardBuffer.forEach(in: buffer) { message, receivers, publisher in
            // A peer's messages come from the link shard, and may have overtaken a will from any other shard.
            if message.id.isWill, sender != Shard.linkShard, self.shard.wills.drops(message.id) { return }
            let origin = FanOut.Origin(shard: sender, connection: publisher)
            var context = PublishContext(node: node)
            self.deliverPosted(message, receivers, from: origin, &context)
            self.shard.flushes.flushOverdue()
            if let reason = context.stall { self.stall(origin, reason) }
        }
    }

    private func deliverPosted(
        _ message: MessageView,
        _ receivers: UnsafeRawBufferPointer,
        from origin: FanOut.Origin,
        _ context: inout PublishContext
    ) {
        self.publishSerial &+= 1
        self.beginMessage()
        let count = receivers.count / CrossShardBuffer.receiverSize
        var message: MessageView = message
        let payload: SharedPayload? = message.sharePayload(among: count)
        defer { withExtendedLifetime(payload) {} }
        let mustQueue = self.isForTurns(message.qos, count) || (!self.fanOuts.isEmpty && self.isBehind(origin))
        if count == 1, !mustQueue {
            self.deliverAlone(message, to: CrossShardBuffer.receiver(0, in: receivers), &context)
            return
        }
        self.beginJoining()
        for index in 0..<count {
            let receiver = CrossShardBuffer.receiver(index, in: receivers)
            if receiver.kind != .session {
                self.forward(message, to: receiver, isOnly: false)
            } else if let session = self.sessions[slot: receiver.slot] {
                if receiver.share == 0 {
                    self.join(receiver, session: session)
                } else {
                    self.receivers.append(receiver)
                }
            }
        }
        if mustQueue {
            self.queue(message, from: origin, &context)
        } else if count > Self.receiversAtOnceMin {
            self.shard.flushes.writeLater { self.deliverJoined(message, &context) }
        } else {
            self.deliverJoined(message, &context)
        }
    }

    private func deliverAlone(
        _ message: MessageView,
        to receiver: CrossShardBuffer.Receiver,
        _ context: inout PublishContext
    ) {
        if receiver.kind == .session {
            guard let session = self.sessions[slot: receiver.slot] else { return }
            self.deliver(message, to: session, receiver: receiver, isShared: false, &context)
        } else {
            self.forward(message, to: receiver, isOnly: true)
        }
    }

    // MARK: To peers

    /// - Parameter isOnly: no other filter of the peer can have matched this message.
    private func forward(_ message: MessageView, to receiver: CrossShardBuffer.Receiver, isOnly: Bool) {
        switch receiver.kind {
        case .peer:
            guard !self.redispatches(message, for: receiver) else { return }
            guard let outlet = self.outlets[Int(receiver.slot)] else { return }
            // Linked peers have already received a retained message from `forwardToAllPeers`. An absent peer will get
            // the value when the retained stores are synchronized, but its persistent sessions would miss the message.
            if message.retain, message.groups.count == 0, outlet.takesAllRetained { return }
            // Several filters of a peer may match. The peer gets one copy and matches the topic again itself. The first
            // filter may ask for a lower QoS than the others, so the message then keeps its published QoS.
            self.append(message, qos: isOnly ? self.qos(of: message, for: receiver) : message.qos, to: outlet)
        case .allPeers:
            // Absent peers get the value later, when the retained stores are synchronized.
            for case let outlet? in self.outlets where outlet.takesAllRetained {
                self.append(message, qos: message.qos, to: outlet)
            }
        case .session: preconditionFailure("a session is not forwarded to")
        }
    }

    private func append(_ message: MessageView, qos: QoS, to outlet: PeerOutlet) {
        if outlet.lastPublish == self.publishSerial || (outlet.isAbsent && qos == .atMostOnce) { return }
        outlet.lastPublish = self.publishSerial
        // A redirected message comes from the outbox, so it is not diverted for a linked peer. It could otherwise
        // circulate between the outboxes of two peers.
        if outlet.isDiverted, qos != .atMostOnce, outlet.isAbsent || !message.isRedirected {
            var record = ByteBuffer()
            MessageRecord.appendWithLength(message, qos: qos, to: &record)
            outlet.backing?.storeDiverted(record)
            return
        }
        if qos != .atMostOnce { outlet.appended &+= 1 }
        MessageRecord.appendWithLength(message, qos: qos, to: &outlet.pending)
        outlet.pendingCount += 1
        if !outlet.isDirty { self.shard.markDirty(outlet) }
    }

    func forwardToAllPeers(_ message: MessageView, _ context: inout PublishContext) {
        let everyone = CrossShardBuffer.Receiver(
            slot: 0,
            kind: .allPeers,
            qos: message.qos,
            retainAsPublished: true,
            subscriptionIdentifier: 0,
            isAwaited: true
        )
        self.publishSerial &+= 1
        self.add(everyone, of: message, toShard: Shard.linkShard, &context)
        self.finish(message, &context)
    }
}

extension CrossShardBuffer.Receiver {
    init(_ route: Route, message: MessageView) {
        let requested = QoS(rawValue: route.options.qos) ?? .atMostOnce
        self.init(
            slot: route.subscriber.slot,
            kind: route.subscriber.isPeer ? .peer : .session,
            qos: min(requested, message.qos),
            retainAsPublished: route.options.retainAsPublished,
            subscriptionIdentifier: route.subscriptionIdentifier,
            share: route.share
        )
        let isAwaited = route.subscriber.isPeer ? route.options.isPersistent : route.options.isStored
        self.isAwaited = isAwaited && self.qos != .atMostOnce
        if route.options.isBridge { self.qos = requested }
    }
}
