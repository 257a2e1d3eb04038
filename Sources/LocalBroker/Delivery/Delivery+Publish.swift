import NIOCore
import Protocol
import Synchronization

/// The way of a message from its publisher to its receivers' buffers.
extension Delivery {
    /// Who a message may go to.
    enum Scope {
        /// Clients of this node and peers.
        case everyone
        /// Clients of this node: the message came from a peer and must not cross another link.
        case clients
        /// Clients of this node. For `$SYS` topics: the retained store has them already.
        case status
    }

    /// Routes one message to all who want it.
    ///
    /// - Parameters:
    ///   - source: the publisher's connection, to be slowed down if receivers do not keep up; nil if the publisher is
    ///     not a client of this shard.
    ///   - publisher: the publishing session. Its subscriptions with No Local do not match. [MQTT-3.8.3-3]
    /// - Returns: what the publisher is told, and when.
    @discardableResult
    func publish(_ message: MessageView, from source: Connection?, publisher: Session?, scope: Scope) -> Outcome {
        var message = message
        if scope == .everyone { self.identify(&message) }
        var outcome = Outcome()
        self.nodeAtHand = scope == .clients ? self.peerAtHand : Crossing.ownOrigin
        self.awaited = AnswerWait()
        if message.retain, scope != .status {
            self.awaited.storage = self.shared.storage != nil
            self.shard.addPublisher(publisher, to: &message)
            let isOwn: Bool = scope == .everyone && (message.id.isWill || publisher?.isApplication == true)
            outcome.isTaken = self.shard.storeRetained(&message, isOwn: isOwn)
            // A bridge would retry a refused message forever, so it is delivered without being retained.
            if publisher?.isBridge == true { outcome.isTaken = true }
            // MQTT 5 can tell the publisher that the message was refused, and so can the application be. Then nobody gets it.
            if !outcome.isTaken,
                publisher?.isApplication == true || message.qos != .atMostOnce && source?.version == .v5
            {
                return outcome
            }
            // Each peer keeps all retained messages, so it gets the message even without a subscription.
            if scope == .everyone, self.shared.peerCount.load(ordering: .relaxed) > 0 {
                self.forwardToAllPeers(message, from: source)
            }
        }
        self.shard.notePublished(message, by: publisher, scope)
        self.shard.enterTable()
        self.reader.match(topic: message.topic, into: &self.matches)
        guard !self.matches.isEmpty else {
            self.shard.noteUnrouted(message, by: publisher, scope)
            outcome.awaits = self.awaited
            // A retained message goes to peers also without subscribers, and their links may be full.
            outcome.stall = self.slowDown(source)
            return outcome
        }
        if let name = self.stragglerAtHand {
            // A redirected message may not reach the old owner, and the session's ledger removes it if it does.
            let mayRefuse: Bool = scope == .clients && !(message.id.isPresent && message.isRedirected)
            // Read this after the match: a session's slot is listed before any route names it.
            self.placesWithoutNodeAtHand = mayRefuse ? self.shared.stragglers.places(without: name) : []
        }
        self.publishSerial &+= 1
        self.beginMessage()
        if self.mustQueue(message.qos, from: source, scope: scope) {
            self.collect(message, from: source, publisher: publisher, scope: scope)
            self.queue(message, from: FanOut.Origin(shard: self.shard.index, connection: self.number(of: source)))
        } else if self.matches.routeCount > Self.receiversAtOnceMin {
            self.shard.writeLater { self.deliverMatches(message, from: source, publisher: publisher, scope: scope) }
        } else {
            self.deliverMatches(message, from: source, publisher: publisher, scope: scope)
        }
        if !self.remoteShares.isEmpty {
            let key = self.shareQuestion(message, publisher: publisher, scope: scope).key
            self.forwardShares(message, from: source, key: key, hops: 0)
        }
        // Read this first: `flushOverdue` may close a connection and publish its will.
        outcome.awaits = self.awaited
        self.shard.flushOverdue()
        outcome.stall = self.slowDown(source)
        return outcome
    }

    @inline(__always)
    private func deliverMatches(
        _ message: MessageView,
        from source: Connection?,
        publisher: Session?,
        scope: Scope
    ) {
        if self.matches.runCount == 1, self.placesWithoutNodeAtHand.isEmpty {
            self.deliverRun(message, from: source, publisher: publisher, scope: scope)
        } else {
            self.deliverRuns(message, from: source, publisher: publisher, scope: scope)
        }
    }

    /// One filter matched, so no subscriber occurs twice.
    private func deliverRun(
        _ message: MessageView,
        from source: Connection?,
        publisher: Session?,
        scope: Scope
    ) {
        let routes = self.matches[0]
        let isShared = routes.count > 2
        if isShared { self.noteWork(routes.count) }
        var touched: UInt64 = 0
        for route in routes {
            guard route.subscriber.isSession else {
                self.deliverToPeerOrGroup(
                    message,
                    by: route,
                    from: source,
                    publisher: publisher,
                    scope: scope,
                    touched: &touched
                )
                continue
            }
            let receiver = Outbox.Receiver(route, message: message)
            let shard = Int(route.subscriber.shard)
            guard shard == self.shard.index else {
                self.add(receiver, of: message, from: source, toShard: shard, touched: &touched)
                continue
            }
            guard let session = self.slots[Int(receiver.slot)] else { continue }
            if route.options.noLocal, session === publisher {
                if session.isBridge { self.shard.reconciler.histories.exclude(message.id, from: session) }
                continue
            }
            if receiver.isAwaited { self.awaited.storage = true }
            self.deliver(message, to: session, receiver: receiver, isShared: isShared)
        }
        self.finish(message, touched: touched)
    }

    /// Several filters matched. Each subscriber gets one copy. [MQTT-3.3.4-2]
    private func deliverRuns(
        _ message: MessageView,
        from source: Connection?,
        publisher: Session?,
        scope: Scope
    ) {
        self.collect(message, from: source, publisher: publisher, scope: scope)
        self.deliverJoined(message)
    }

    /// Collects the receivers of this shard, and hands the message to all other shards.
    private func collect(
        _ message: MessageView,
        from source: Connection?,
        publisher: Session?,
        scope: Scope
    ) {
        self.beginJoining()
        let isOnly = self.matches.runCount == 1
        var touched: UInt64 = 0
        for index in 0..<self.matches.runCount {
            for route in self.matches[index] {
                guard route.subscriber.isSession else {
                    self.collectPeerOrGroup(
                        message,
                        by: route,
                        from: source,
                        publisher: publisher,
                        scope: scope,
                        touched: &touched
                    )
                    continue
                }
                if self.isWithoutNodeAtHand(route.subscriber) { continue }
                let receiver = Outbox.Receiver(route, message: message)
                let shard = Int(route.subscriber.shard)
                guard shard == self.shard.index else {
                    self.add(receiver, of: message, from: source, toShard: shard, touched: &touched)
                    continue
                }
                guard let session = self.slots[Int(receiver.slot)] else { continue }
                if route.options.noLocal, session === publisher {
                    if session.isBridge { self.shard.reconciler.histories.exclude(message.id, from: session) }
                    continue
                }
                if receiver.isAwaited { self.awaited.storage = true }
                if isOnly {
                    self.receivers.append(receiver)
                } else {
                    self.join(receiver, session: session)
                }
            }
        }
        self.finish(message, touched: touched)
    }

    /// Whether the session refuses messages of the node that published this one: see `Stragglers`.
    @inline(__always)
    private func isWithoutNodeAtHand(_ subscriber: SubscriberID) -> Bool {
        !self.placesWithoutNodeAtHand.isEmpty && self.placesWithoutNodeAtHand.contains(subscriber)
    }

    func deliverToPeer(
        _ message: MessageView,
        by route: Route,
        from source: Connection?,
        scope: Scope,
        touched: inout UInt64
    ) {
        guard scope == .everyone else { return }
        let receiver = Outbox.Receiver(route, message: message)
        self.add(receiver, of: message, from: source, toShard: Shard.linkShard, touched: &touched)
    }

    /// Adds a receiver of another shard. A peer of this shard gets the message at once.
    func add(
        _ receiver: Outbox.Receiver,
        of message: MessageView,
        from source: Connection?,
        toShard shard: Int,
        touched: inout UInt64
    ) {
        if receiver.kind != .session, message.qos != .atMostOnce { self.noteForwarding(message, to: receiver) }
        if shard == self.shard.index {
            self.forward(message, to: receiver, isOnly: self.matches.runCount == 1)
            return
        }
        if receiver.kind != .session, self.encode(message, for: receiver) { return }
        let bit: UInt64 = 1 << UInt64(shard)
        if receiver.isAwaited, receiver.kind == .session {
            self.awaited.storage = true
            self.shard.journal.awaitedShards |= bit
        }
        let isFirst = touched & bit == 0
        touched |= bit
        self.outbox(shard) { outbox in
            if isFirst { outbox.begin(publisher: self.number(of: source)) }
            outbox.add(receiver)
        }
    }

    /// - Returns: false if the message must go through the link shard's outbox instead.
    private func encode(_ message: MessageView, for peer: Outbox.Receiver) -> Bool {
        // Another filter of the peer may ask for a higher QoS.
        let qos: QoS = self.matches.runCount == 1 ? peer.qos : message.qos
        guard self.peerEncoder.add(message, qos: qos, for: peer, serial: self.publishSerial) else { return false }
        // The records are posted with this outbox, even if it is empty.
        self.outbox(Shard.linkShard) { _ in }
        return true
    }

    /// Notes that a QoS 1 or 2 message goes to a peer.
    private func noteForwarding(_ message: MessageView, to receiver: Outbox.Receiver) {
        if receiver.isAwaited {
            self.awaited.peers = true
            self.shard.awaitPeer(receiver)
        }
        if self.shared.congestedPeers.isAny,
            receiver.kind == .allPeers || self.shared.congestedPeers.contains(receiver.slot)
        {
            self.stallRequest = .congestedLink
        } else if self.shared.pressure.has(.slow, for: message), self.stallRequest != .congestedLink {
            self.stallRequest = .slowConsumer
        }
    }

    func finish(_ message: MessageView, touched: UInt64) {
        var touched = touched
        while touched != 0 {
            self.outbox(touched.trailingZeroBitCount) { $0.finish(message) }
            touched &= touched - 1
        }
    }

    // MARK: From other shards

    /// Delivers messages that another shard has matched with receivers of this one.
    ///
    /// - Parameter node: where they were published. It matters only to migrating sessions, which are on the link shard.
    func deliverPosted(_ buffer: ByteBuffer, from sender: Int, node: PeerSlot = Crossing.ownOrigin) {
        Outbox.forEach(in: buffer) { message, receivers, publisher in
            // A peer's messages come from the link shard, and may have overtaken a will from any other shard.
            if message.id.isWill, sender != Shard.linkShard, self.shard.wills.drops(message.id) { return }
            let origin = FanOut.Origin(shard: sender, connection: publisher)
            self.nodeAtHand = node
            self.deliverPosted(message, receivers, from: origin)
            self.shard.flushOverdue()
            if let reason = self.stallRequest.take() { self.stall(origin, reason) }
        }
    }

    private func deliverPosted(
        _ message: MessageView,
        _ receivers: UnsafeRawBufferPointer,
        from origin: FanOut.Origin
    ) {
        self.publishSerial &+= 1
        self.beginMessage()
        let count = receivers.count / Outbox.receiverSize
        let mustQueue = self.isForTurns(message.qos, count) || (!self.fanOuts.isEmpty && self.isBehind(origin))
        if count == 1, !mustQueue {
            self.deliverAlone(message, to: Outbox.receiver(0, in: receivers))
            return
        }
        self.beginJoining()
        for index in 0..<count {
            let receiver = Outbox.receiver(index, in: receivers)
            if receiver.kind != .session {
                self.forward(message, to: receiver, isOnly: false)
            } else if let session = self.slots[Int(receiver.slot)] {
                if receiver.share == 0 {
                    self.join(receiver, session: session)
                } else {
                    self.receivers.append(receiver)
                }
            }
        }
        if mustQueue {
            self.queue(message, from: origin)
        } else if count > Self.receiversAtOnceMin {
            self.shard.writeLater { self.deliverJoined(message) }
        } else {
            self.deliverJoined(message)
        }
    }

    private func deliverAlone(_ message: MessageView, to receiver: Outbox.Receiver) {
        if receiver.kind == .session {
            guard let session = self.slots[Int(receiver.slot)] else { return }
            self.deliver(message, to: session, receiver: receiver, isShared: false)
        } else {
            self.forward(message, to: receiver, isOnly: true)
        }
    }

    // MARK: To peers

    /// - Parameter isOnly: no other filter of the peer can have matched this message.
    private func forward(_ message: MessageView, to receiver: Outbox.Receiver, isOnly: Bool) {
        switch receiver.kind {
        case .peer:
            guard !self.redispatches(message, for: receiver) else { return }
            guard let outlet = self.outlets[Int(receiver.slot)] else { return }
            // Peers that are linked got it with all others, in `forwardToAllPeers`. A peer that is away will find it in
            // its retained store when it is back, but its persistent sessions would not get it.
            if message.retain, message.groups.count == 0, !outlet.isAway { return }
            // Several filters of a peer may match. It gets one copy and matches again itself. The first filter may ask
            // for a lower QoS than the others, so the message keeps its own.
            self.append(message, qos: isOnly ? receiver.qos : message.qos, to: outlet)
        case .allPeers:
            // Peers that are away get it later, when the retained stores are made equal.
            for case let outlet? in self.outlets where !outlet.isAway {
                self.append(message, qos: message.qos, to: outlet)
            }
        case .session: preconditionFailure("a session is not forwarded to")
        }
    }

    private func append(_ message: MessageView, qos: QoS, to outlet: PeerOutlet) {
        if outlet.lastPublish == self.publishSerial || (outlet.isAway && qos == .atMostOnce) { return }
        outlet.lastPublish = self.publishSerial
        // Redirected messages come from the outbox, and could otherwise circle between those of two linked peers.
        if outlet.isDiverted, qos != .atMostOnce, outlet.isAway || !message.isRedirected {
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

    func forwardToAllPeers(_ message: MessageView, from source: Connection?) {
        let everyone = Outbox.Receiver(
            slot: 0,
            kind: .allPeers,
            qos: message.qos,
            retainAsPublished: true,
            subscriptionIdentifier: 0,
            isAwaited: true
        )
        self.publishSerial &+= 1
        var touched: UInt64 = 0
        self.add(everyone, of: message, from: source, toShard: Shard.linkShard, touched: &touched)
        self.finish(message, touched: touched)
    }
}

extension Outbox.Receiver {
    init(_ route: Route, message: MessageView) {
        let asked = QoS(rawValue: route.options.qos) ?? .atMostOnce
        self.init(
            slot: route.subscriber.slot,
            kind: route.subscriber.isPeer ? .peer : .session,
            qos: min(asked, message.qos),
            retainAsPublished: route.options.retainAsPublished,
            subscriptionIdentifier: route.subscriptionIdentifier,
            share: route.share
        )
        let isAwaited = route.subscriber.isPeer ? route.options.isKept : route.options.isStored
        self.isAwaited = isAwaited && self.qos != .atMostOnce
        if route.options.isBridge { self.qos = asked }
    }
}
