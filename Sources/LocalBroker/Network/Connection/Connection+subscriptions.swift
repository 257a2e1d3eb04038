import NIOCore
import Protocol

/// SUBSCRIBE and UNSUBSCRIBE. They are acknowledged once all publishers see the new routes, so that the client gets
/// every message that is published after SUBACK.
extension Connection {
    /// - Returns: false if the packet must wait for the authorizer.
    func onSubscribe(_ subscribe: SubscribeView, _ span: RawSpan, _ bytes: UnsafeRawBufferPointer) -> Bool {
        guard let session = self.session else { return true }
        guard !self.mustHold(subscribe, span, bytes) else { return false }
        let packet = SubscribePacket(id: subscribe.packetID, identifier: subscribe.subscriptionIdentifier)
        var remaining = subscribe.subscriptions
        // The hook gets all filters together. Without a hook, building that list would waste time.
        if let access = self.clientAccess, let shell = self.hooks(of: access), shell.hooks.subscribe != nil {
            var requests: [SubscriptionRequest] = []
            requests.reserveCapacity(subscribe.count)
            while let request = self.next(of: &remaining, span, bytes) { requests.append(request) }
            self.clientAccess?.releaseHeld()
            if !shell.runHook(about: requests, packet) { self.subscribe(session, to: requests, packet) }
            return true
        }
        let count = subscribe.count
        let change = self.shard.beginSubscribing(session, count: count, identifier: packet.identifier)
        while let request = self.next(of: &remaining, span, bytes) {
            self.shard.subscribe(session, to: request, change)
        }
        self.clientAccess?.releaseHeld()
        self.onSubscribed(change)
        self.finish(change, of: session, packet)
        return true
    }

    @inline(__always)
    private func next(
        of remaining: inout SubscribeView.Subscriptions,
        _ span: RawSpan,
        _ bytes: UnsafeRawBufferPointer
    ) -> SubscriptionRequest? {
        guard let view = remaining.next(in: span) else { return nil }
        var request = SubscriptionRequest(view, filter: self.filter(at: view.filter, in: bytes))
        // Grant no more than the listener's maximum QoS. [MQTT-3.2.2-10]
        if self.checksMessages { request.maximumQoS = min(request.maximumQoS, self.listener.configuration.maximumQoS) }
        request.reasonCode = self.refusal(of: request)
        return request
    }

    /// Why the client may not subscribe to a filter, regardless of its other subscriptions; nil if it may.
    private func refusal(of request: SubscriptionRequest) -> ReasonCode? {
        // MQTT 3 has no shared subscriptions, so its decoder does not validate them. This broker nevertheless lets MQTT
        // 3 clients use them.
        if request.isShared, !request.filter.withUnsafeBytes({ TopicFilter.isValid($0, shared: true) }) {
            return .topicFilterInvalid
        }
        return self.maySubscribe(to: request.filter, qos: request.maximumQoS.rawValue) ? nil : .notAuthorized
    }

    /// Subscribes the client, and sends SUBACK.
    func subscribe(_ session: Session, to requests: [SubscriptionRequest], _ packet: SubscribePacket) {
        let change = self.shard.subscribe(session, to: requests, identifier: packet.identifier)
        self.finish(change, of: session, packet)
    }

    private func finish(_ change: SubscriptionChange, of session: Session, _ packet: SubscribePacket) {
        let round = self.replay?.beginRound(for: change, of: session)
        guard round != nil || !self.shard.applyAtOnce(change.operations, of: session) else {
            self.respond(packet, change)
            return self.shard.recycle(change)
        }
        let visibility: RouteVisibility? = self.retained.beginPending(change, of: session)
        self.shard.apply(change.operations, of: session, for: self, waitsForPeers: true, visibility: visibility) {
            let acknowledge = { (replayed: ReplayedValues) in
                self.retained.endPending(change, of: session)
                self.respond(packet, change, replayed: replayed)
            }
            if let round {
                self.replay?.request(round, acknowledge: acknowledge)
            } else {
                acknowledge(ReplayedValues())
            }
        }
    }

    private func respond(
        _ packet: SubscribePacket,
        _ change: SubscriptionChange,
        replayed: ReplayedValues = ReplayedValues()
    ) {
        self.respond {
            ShortPackets.writeSubAck(packetID: packet.id, reasons: change.reasons, version: self.version, into: &$0)
        }
        guard let session = self.session else { return }
        self.shard.expectRetained(change, of: session, except: replayed)
        self.pumpIfNeeded(session)
    }

    func onUnsubscribe(_ unsubscribe: UnsubscribeView, _ span: RawSpan, _ bytes: UnsafeRawBufferPointer) {
        guard let session = self.session else { return }
        var remaining = unsubscribe.filters
        if let access = self.clientAccess, let shell = self.hooks(of: access) {
            var requests: [UnsubscriptionRequest] = []
            while let filter = remaining.next(in: span) {
                requests.append(UnsubscriptionRequest(filter: self.filter(at: filter, in: bytes)))
            }
            if shell.runHook(about: requests, packetID: unsubscribe.packetID, session) { return }
            return self.unsubscribe(session, from: requests, packetID: unsubscribe.packetID)
        }
        let change = self.shard.takeChange()
        while let filter = remaining.next(in: span) {
            self.shard.unsubscribe(session, from: self.filter(at: filter, in: bytes), change)
        }
        self.shard.endUnsubscribing(session)
        self.finishUnsubscribing(change, of: session, packetID: unsubscribe.packetID)
    }

    /// Unsubscribes the client, and sends UNSUBACK.
    func unsubscribe(_ session: Session, from requests: [UnsubscriptionRequest], packetID: UInt16) {
        self.finishUnsubscribing(self.shard.unsubscribe(session, from: requests), of: session, packetID: packetID)
    }

    private func finishUnsubscribing(_ change: SubscriptionChange, of session: Session, packetID: UInt16) {
        guard !self.delivery.fanOuts.isEmpty || !self.shard.applyAtOnce(change.operations, of: session) else {
            self.shard.forgetRetained(change, of: session)
            self.sendUnsubAck(packetID, change)
            return self.shard.recycle(change)
        }
        self.shard.apply(change.operations, of: session, for: self) {
            if let session = self.session { self.shard.forgetRetained(change, of: session) }
            // Deliver earlier messages first. [MQTT-3.10.4-2]
            self.delivery.afterFanOuts { self.sendUnsubAck(packetID, change) }
        }
    }

    private func sendUnsubAck(_ packetID: UInt16, _ change: SubscriptionChange) {
        self.respond {
            ShortPackets.writeUnsubAck(packetID: packetID, reasons: change.reasons, version: self.version, into: &$0)
        }
    }

    @inline(__always)
    private func filter(at range: Range<Int>, in bytes: UnsafeRawBufferPointer) -> [UInt8] {
        self.mounted([UInt8](UnsafeRawBufferPointer(rebasing: bytes[range])))
    }
}

/// The fields of a SUBSCRIBE other than its filters.
struct SubscribePacket {
    var id: UInt16
    /// The subscription identifier; 0 for none.
    var identifier: UInt32
}
