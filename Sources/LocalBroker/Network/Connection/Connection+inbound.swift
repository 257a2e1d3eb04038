import NIOCore
import Protocol
import Support
import Synchronization

/// Handles the packets of a client.
extension Connection {
    /// Handles one complete packet.
    ///
    /// - Returns: false if the packet must wait, for the session, the authorizer or a hook.
    func handle(_ frame: Frame, _ span: RawSpan, _ bytes: UnsafeRawBufferPointer) throws(ProtocolError) -> Bool {
        guard let type = frame.type else {
            preconditionFailure("the scanner lets no frame of type 0 through")
        }
        switch self.core.onPacket(type) {
        case .handle: break
        case .hold: return false
        case .refuse(let reason, let requirement):
            throw ProtocolError(
                reason: reason,
                requirement: requirement,
                offset: frame.start,
                message: "unexpected \(String(describing: type).uppercased()) packet"
            )
        }
        switch type {
        case .publish:
            let publish = try PublishView(frame: frame, in: span, version: self.version)
            return try self.onPublish(publish, span, bytes)
        case .pubAck, .pubRec, .pubRel, .pubComp:
            try self.onAck(AckView(frame: frame, in: span, version: self.version))
        default:
            guard !self.waitsForHook() else { return false }
            return try self.handleOther(type, frame, span, bytes)
        }
        return true
    }

    /// Handles a packet other than PUBLISH and its acknowledgements.
    private func handleOther(
        _ type: PacketType,
        _ frame: Frame,
        _ span: RawSpan,
        _ bytes: UnsafeRawBufferPointer
    ) throws(ProtocolError) -> Bool {
        switch type {
        case .subscribe:
            return self.onSubscribe(try SubscribeView(frame: frame, in: span, version: self.version), span, bytes)
        case .unsubscribe:
            self.onUnsubscribe(try UnsubscribeView(frame: frame, in: span, version: self.version), span, bytes)
        case .pingReq:
            _ = try PacketDecoder.decode(frame, in: span, version: self.version)
            self.append { ShortPackets.writePingResp(into: &$0) }
        default:
            // The version is read first, because it decides how a malformed CONNECT is reported. [MQTT-3.1.4-1]
            if type == .connect { self.version = Connect.version(frame, in: span) ?? self.version }
            try self.onControl(PacketDecoder.decode(frame, in: span, version: self.version))
        }
        return true
    }

    /// Handles the packets that are rare enough to be decoded into `Packet` values.
    private func onControl(_ packet: Packet) throws(ProtocolError) {
        switch packet {
        case .connect(let connect):
            self.expectHooks()
            guard let mountPoint = self.listener.configuration.mountPoint, let topic = connect.will?.topic else {
                return try self.onConnect(connect)
            }
            var mounted: Connect = connect
            mounted.will?.topic = mountPoint + topic
            try self.onConnect(mounted)
        case .disconnect(let disconnect): try self.onDisconnect(disconnect)
        case .auth(let auth): try self.authentication.onAuth(auth)
        default: preconditionFailure("the core let through a packet that nobody handles: \(packet)")
        }
    }

    // MARK: PUBLISH

    private func onPublish(
        _ publish: PublishView,
        _ span: RawSpan,
        _ bytes: UnsafeRawBufferPointer
    ) throws(ProtocolError) -> Bool {
        guard let session = self.session else { return true }
        let message = self.view(of: publish, span, bytes)
        guard publish.topicAlias == 0, bytes[publish.topicStart] != UInt8(ascii: "$"), !self.checksMessages,
            !publish.hasDisallowedCharacter
        else {
            return try self.onUncommonPublish(publish, message, session)
        }
        return try self.take(publish, message, session)
    }

    /// Handles a message that has a topic alias, a `$` topic or a disallowed character, or to which a listener policy
    /// applies.
    private func onUncommonPublish(
        _ publish: PublishView,
        _ message: MessageView,
        _ session: Session
    ) throws(ProtocolError) -> Bool {
        var message = message
        if self.isBridgeLink {
            let packet: PublishedPacket = PublishedPacket(publish)
            guard self.admitFromBridge(&message, packet) else { return true }
            if publish.topicAlias != 0, !self.admitRemoteRetained(message, packet, session) { return true }
        } else if publish.topicAlias != 0 {
            try self.resolveAlias(of: publish, in: &message)
        }
        let isDisallowed =
            publish.hasDisallowedCharacter
            || self.topics.hadDisallowedAlias && TopicName.hasDisallowedCharacter(message.topic)
        if self.checksMessages { try self.applyListenerPolicy(to: &message) }
        if isDisallowed {
            guard !self.waitsForHook() else { return false }
            guard self.shard.shared.disallowedTopics.admits(message, from: self.metadata) else {
                self.countReceived(message)
                self.shard.statistics.refusedTopics += 1
                self.refuse(PublishedPacket(publish), .topicNameInvalid, "the topic \(DisallowedTopics.refusalText)")
                return true
            }
        }
        let isCommand: Bool = message.isDynamicSecurityCommand && self.shard.shared.access.directory.hasUsers
        if isCommand || message.isClosed(to: session.clientID, isSparkplugAware: self.delivery.isSparkplugAware) {
            guard !self.waitsForHook() else { return false }
            self.countReceived(message)
            let text: String =
                isCommand
                ? "dynamic security commands are not supported; use '\(ProgramName.current) user' or the HTTP API"
                : "\(message.isSystemTopic ? "$SYS" : "$sparkplug") topics are reserved for the broker"
            self.refuse(PublishedPacket(publish), .notAuthorized, text)
            return true
        }
        return try self.take(publish, message, session)
    }

    /// Routes and acknowledges a message whose topic is known.
    ///
    /// - Returns: false if the message must wait for the authorizer, a hook or the replica node.
    private func take(
        _ publish: PublishView,
        _ message: MessageView,
        _ session: Session
    ) throws(ProtocolError) -> Bool {
        var packet = PublishedPacket(publish)
        if packet.qos == .exactlyOnce {
            if self.delay.stallsForReplica(of: session) {
                self.stall(.missingReplica)
                return false
            }
            packet.isRepeated = PublisherReceipts(shard: self.shard, session: session).onPublish(message, packet)
        }
        guard
            message.topic.count <= self.shard.limits.uncheckedTopicBytes
                || self.shard.isWithinLimits(topic: message.topic)
        else {
            guard !self.waitsForHook() else { return false }
            self.countReceived(message)
            self.shard.note(.topic, self.metadata)
            self.refuse(packet, .topicNameInvalid, "the topic is too long or has too many levels")
            return true
        }
        if !self.authorization.dependsOnTopicOnly || self.delivery.hookTopics.contains(message.topic),
            let access = self.clientAccess
        {
            switch self.permission(for: message, packet, session, access) {
            case .passes: break
            case .waits: return false
            case .isTaken:
                self.countReceived(message)
                return true
            }
        }
        self.countReceived(message)
        if packet.qos == .exactlyOnce { try self.checkReceiveMaximum(publish, session) }
        self.deliver(message, packet, session)
        return true
    }

    @inline(__always)
    private func countReceived(_ message: MessageView) {
        self.inbound.floor.onMessage(bytes: message.payload.count)
        self.shard.statistics.messagesReceived &+= 1
        self.shard.statistics.payloadBytesReceived &+= UInt64(message.payload.count)
    }

    private func checkReceiveMaximum(_ publish: PublishView, _ session: Session) throws(ProtocolError) {
        guard session.state.received.count >= self.connect.receivedLimit,
            !session.state.received.contains(publish.packetID)
        else { return }
        throw ProtocolError(
            reason: .receiveMaximumExceeded,
            requirement: "MQTT-3.3.4-7",
            offset: publish.topicStart,
            message: "unreleased QoS 2 messages exceed the receive maximum"
        )
    }

    /// Routes and acknowledges a message that may be published.
    @inline(__always)
    func deliver(_ message: MessageView, _ packet: PublishedPacket, _ session: Session) {
        guard self.delivery.ingress == nil else { return self.deliverWithIngressRules(message, packet, session) }
        self.route(message, packet, session)
    }

    @inline(never)
    private func deliverWithIngressRules(_ message: MessageView, _ packet: PublishedPacket, _ session: Session) {
        self.delivery.withIngressRules(message, clientID: session.clientID.text, userName: self.clientAccess?.userName)
        {
            self.route($0, packet, session)
        }
        guard message.retain, self.isOpen, let queue = BridgeQueue(session, shard: self.shard) else { return }
        SeenRetained(queue: queue).add(message, isRouted: self.delayed == nil)
    }

    @inline(__always)
    private func route(_ message: MessageView, _ packet: PublishedPacket, _ session: Session) {
        switch packet.qos {
        case .atMostOnce:
            self.delivery.publish(message, from: self, publisher: session)
        case .atLeastOnce:
            if self.delay.admits(message, packet) { self.routeAtLeastOnce(message, packet, session) }
        case .exactlyOnce: self.deliverOnce(message, packet, session)
        }
    }

    @inline(__always)
    func routeAtLeastOnce(
        _ message: MessageView,
        _ packet: PublishedPacket,
        _ session: Session,
        _ context: PublishContext = PublishContext()
    ) {
        let outcome: Delivery.Outcome = self.delivery.publish(message, from: self, publisher: session, context)
        if outcome.isTaken {
            self.acknowledge(.pubAck, packet.packetID, after: outcome.awaits)
        } else {
            self.delay.refuseUnretained(packet)
        }
    }

    /// Routes a message when it first arrives. Its identifier is kept until PUBREL, so that a repeated message is not
    /// routed again. [MQTT-4.3.3-10]
    private func deliverOnce(_ message: MessageView, _ packet: PublishedPacket, _ session: Session) {
        guard !session.state.received.contains(packet.packetID) else {
            if session.state.unconfirmed.remove(packet.packetID) {
                self.delivery.publishRetransmission(message, from: self)
                self.shard.journal.storeReceipt(packet.packetID, of: session)
            }
            // The duplicate's PUBREC must wait too, because the original may still be unacknowledged: storage may have
            // failed, or the peers may not have confirmed it.
            var awaits = AckRequirements(
                storage: self.shard.shared.storage != nil,
                peers: self.shard.confirmations.awaitAllPeers()
            )
            awaits.earlierMessages = true
            self.acknowledge(.pubRec, packet.packetID, after: awaits)
            return
        }
        if self.delay.admits(message, packet) { self.routeExactlyOnce(message, packet, session) }
    }

    func routeExactlyOnce(_ message: MessageView, _ packet: PublishedPacket, _ session: Session) {
        let outcome = self.delivery.publish(
            self.delivery.withOrigin(message, packet, of: session),
            from: self,
            publisher: session
        )
        // An error in PUBREC frees the identifier at once.
        guard outcome.isTaken else {
            self.delay.refuseUnretained(packet)
            return
        }
        self.keepReceipt(packet.packetID, session, after: outcome.awaits)
    }

    /// Acknowledges a message without delivering it.
    func drop(_ packet: PublishedPacket, _ session: Session) {
        switch packet.qos {
        case .atMostOnce: break
        case .atLeastOnce: self.acknowledge(.pubAck, packet.packetID, after: AckRequirements())
        case .exactlyOnce: self.keepReceipt(packet.packetID, session, after: AckRequirements())
        }
    }

    private func keepReceipt(_ packetID: UInt16, _ session: Session, after awaits: AckRequirements) {
        var awaits = awaits
        _ = session.state.received.insert(packetID)
        if self.shard.journal.storeReceipt(packetID, of: session) { awaits.storage = true }
        self.acknowledge(.pubRec, packetID, after: awaits)
    }

    /// Replaces the message's topic alias with its topic.
    private func resolveAlias(of publish: PublishView, in message: inout MessageView) throws(ProtocolError) {
        let maximum = self.shard.shared.configuration.topicAliasMaximum
        guard let topic = try self.topics.resolveAlias(of: publish, topic: message.topic, maximum: maximum) else {
            return
        }
        message.topic = self.shard.buffers.topic(ofAlias: topic)
    }

    /// Drops a message, and tells an MQTT 5 client why. MQTT 3 cannot refuse a message, so an MQTT 3 client gets a
    /// normal acknowledgement. [MQTT3-3.3.5-2]
    func refuse(_ packet: PublishedPacket, _ reason: ReasonCode, _ explanation: String? = nil) {
        guard packet.qos != .atMostOnce else { return }
        let kind: AckKind = packet.qos == .atLeastOnce ? .pubAck : .pubRec
        guard self.version == .v5 else {
            if kind == .pubRec { _ = self.session?.state.received.insert(packet.packetID) }
            self.acknowledge(kind, packet.packetID, after: AckRequirements())
            return
        }
        if kind == .pubRec, let session = self.session {
            PublisherReceipts(shard: self.shard, session: session).onRefused(packet.packetID)
        }
        guard self.acknowledgements.isEmpty else {
            self.hold(kind, packet.packetID, reason, explanation, after: AckRequirements())
            return
        }
        self.acknowledge(kind, packet.packetID, reason, explanation: explanation)
    }

    private func view(of publish: PublishView, _ span: RawSpan, _ bytes: UnsafeRawBufferPointer) -> MessageView {
        var message = MessageView(
            topic: UnsafeRawBufferPointer(rebasing: bytes[publish.topicStart..<publish.topicEnd]),
            properties: UnsafeRawBufferPointer(start: nil, count: 0),
            payload: UnsafeRawBufferPointer(rebasing: bytes[publish.payloadStart..<publish.payloadEnd]),
            qos: publish.qos,
            retain: publish.retain
        )
        guard publish.propertiesEnd > publish.propertiesStart else { return message }
        if let interval = publish.messageExpiryInterval {
            message.expiry = self.shard.nowMilliseconds + UInt64(interval) * 1000
        }
        if publish.canForwardPropertiesUnchanged {
            message.properties = UnsafeRawBufferPointer(
                rebasing: bytes[publish.propertiesStart..<publish.propertiesEnd]
            )
        } else {
            message.properties = self.shard.buffers.properties {
                publish.appendForwardedProperties(from: span, into: &$0)
            }
        }
        return message
    }

    /// Sends an acknowledgement at once.
    func acknowledge(_ kind: AckKind, _ packetID: UInt16, _ reason: ReasonCode) {
        let version = self.version
        self.append { ShortPackets.write(kind, packetID: packetID, reason: reason, version: version, into: &$0) }
    }

    // MARK: Acknowledgements

    /// Handles PUBACK, PUBREC, PUBREL or PUBCOMP. An acknowledgement of a message that is not in flight is late or
    /// repeated, and is not an error.
    func onAck(_ ack: AckView) throws(ProtocolError) {
        guard let session = self.session else { return }
        if self.shard.shared.events.want(.acknowledged) {
            self.shard.events.noteAcknowledged(session, ack.kind, ack.packetID, ack.reason)
        }
        if session.state.hasLedger || self.shard.shared.reconciliation.isRecording.load(ordering: .relaxed) {
            self.shard.reconciler.histories.onAcknowledgement(ack.kind, ack.packetID, of: session)
        } else if session.state.expirySeconds > 0, self.shard.shared.reconciliation.isEnabled.load(ordering: .relaxed) {
            self.shard.rememberAcknowledgement(ack.kind, ack.packetID, of: session)
        }
        switch ack.kind {
        case .pubAck:
            if let message = session.state.queue.finishFirst(ack.packetID) {
                if message != 0 { self.shard.journal.storeFinished(message, of: session) }
            } else if !session.state.queue.onAck(ack.packetID) {
                return try self.checkKind(of: ack, session)
            }
            if !self.withheldJobs.isEmpty { self.jobs.retryWithheldJobs(of: session) }
            self.pumpIfNeeded(session)
        case .pubRec:
            let isError = ack.reason.isError
            if !session.state.shares.isEmpty { self.shard.noteJobReceived(ack.packetID, by: session) }
            if session.state.queue.onReceived(ack.packetID, isError: isError) {
                self.shard.journal.storeChanges(of: session)
                if isError {
                    self.pump()
                } else {
                    self.release(ack.packetID, isStored: session.state.storedNumber != 0)
                }
            } else {
                try self.checkKind(of: ack, session)
                if isError { return }
                _ = self.releasedUnknown.insert(ack.packetID)
                self.acknowledge(.pubRel, ack.packetID, .packetIdentifierNotFound)
            }
        case .pubComp:
            // The ledger omits a bridge's packet identifiers, because the copies of its session on other nodes use the
            // same ones.
            if !session.isBridge { _ = session.state.modifyLedger { $0.completed.insert(ack.packetID) } }
            if session.state.queue.onComplete(ack.packetID) {
                self.pumpIfNeeded(session)
            } else if self.releasedUnknown.remove(ack.packetID) {
                OwedReleases(shard: self.shard, session: session).remove(ack.packetID)
            } else {
                try self.checkKind(of: ack, session)
            }
        case .pubRel:
            let isKnown = session.state.received.remove(ack.packetID)
            _ = session.state.unconfirmed.remove(ack.packetID)
            self.complete(ack.packetID, isKnown: isKnown, session)
            PublisherReceipts(shard: self.shard, session: session).onRelease(ack.packetID)
        }
    }

    /// Throws if the message awaits a different kind of acknowledgement, because the client would never complete it.
    private func checkKind(of ack: AckView, _ session: Session) throws(ProtocolError) {
        guard let due = session.state.queue.kindDue(insteadOf: ack.kind, ack.packetID) else { return }
        throw ProtocolError(
            reason: .protocolError,
            requirement: due == .pubAck ? "MQTT-4.3.2-4" : due == .pubRec ? "MQTT-4.3.3-8" : "MQTT-4.3.3-11",
            offset: 0,
            message: "received \("\(ack.kind)".uppercased()) but expected \("\(due)".uppercased())"
        )
    }

    /// Sends PUBREL. For a stored message, it first waits until the PUBREC is stored: PUBREL makes the client forget
    /// the message, so the message must never be sent again.
    func release(_ packetID: UInt16, isStored: Bool) {
        if isStored {
            self.holdRelease(.pubRel, packetID, .success)
        } else {
            self.acknowledge(.pubRel, packetID, .success)
        }
    }

    /// Sends PUBCOMP. For a stored session, it first waits until the receipt's deletion is stored, because the client
    /// may reuse the identifier as soon as it has PUBCOMP.
    private func complete(_ packetID: UInt16, isKnown: Bool, _ session: Session) {
        let reason: ReasonCode = isKnown ? .success : .packetIdentifierNotFound
        guard session.state.storedNumber != 0 else { return self.acknowledge(.pubComp, packetID, reason) }
        if isKnown { self.shard.journal.forgetReceipt(packetID, of: session) }
        self.holdRelease(.pubComp, packetID, reason)
    }

    // MARK: DISCONNECT

    private func onDisconnect(_ disconnect: Disconnect) throws(ProtocolError) {
        if let expiry = disconnect.properties.sessionExpiryInterval, let session = self.session, !session.isBridge {
            // A session that ends with its connection cannot be made persistent here. (MQTT 5, section 3.14.2.2.2)
            guard expiry == 0 || session.state.expirySeconds != 0 else {
                throw ProtocolError(
                    reason: .protocolError,
                    requirement: "MQTT 3.14.2.2.2",
                    offset: 0,
                    message: "DISCONNECT cannot set a session expiry interval if it was 0 in CONNECT"
                )
            }
            session.state.expirySeconds = min(expiry, self.shard.configuration.sessionExpiryLimit)
        }
        // Only a normal disconnection discards the will. [MQTT-3.14.4-3]
        if disconnect.reason == .success { self.will = nil }
        self.ending = .goodbye(disconnect.reason)
        // Send the responses to earlier packets of the same read.
        self.flush()
        self.close()
    }
}
