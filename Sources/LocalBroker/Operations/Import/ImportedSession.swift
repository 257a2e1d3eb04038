import NIOCore
package import Protocol
import Synchronization

/// A persistent session from another broker.
package struct ImportedSession: Equatable, Sendable {
    package struct Delivery: Equatable, Sendable {
        package enum State: UInt8, Sendable {
            case queued
            /// The message may have been sent with `packetID`.
            case inFlight
            /// The client has sent PUBREC.
            case received
        }

        package var message: Message
        package var state: State
        package var packetID: UInt16
        /// 0 for none.
        package var subscriptionIdentifier: UInt32
        /// For a bridge's backlog, the other broker's ID of the message.
        package var sourceID: UInt64?

        package init(
            _ message: Message,
            state: State = .queued,
            packetID: UInt16 = 0,
            subscriptionIdentifier: UInt32 = 0
        ) {
            self.message = message
            self.state = state
            self.packetID = packetID
            self.subscriptionIdentifier = subscriptionIdentifier
        }
    }

    package var clientID: String
    package var userName: String?
    /// The session expiry interval, and what is left of it. `UInt32.max` if the session never expires.
    package var expirySeconds: UInt32
    package var remainingSeconds: UInt32
    /// The subscriptions, as SUBSCRIBE packets with one filter each.
    package var subscriptions: [Subscribe] = []
    /// The queued messages in order, beginning with those in flight.
    package var deliveries: [Delivery] = []
    /// The packet identifiers of the client's QoS 2 messages that await PUBREL.
    package var receivedPacketIDs: [UInt16] = []

    package init(clientID: String, userName: String?, expirySeconds: UInt32, remainingSeconds: UInt32) {
        self.clientID = clientID
        self.userName = userName
        self.expirySeconds = expirySeconds
        self.remainingSeconds = remainingSeconds
    }
}

extension SessionState {
    /// - Throws: if the session exceeds a limit or is inconsistent. Part of a session would be worse than none, because
    ///   a repeated import would not complete it.
    init(_ imported: ImportedSession, _ shared: BrokerShared) throws(BrokerRefusal) {
        self.init()
        let limits: BrokerConfiguration = shared.current.withLock { $0 }
        guard !ClientID(text: imported.clientID).isReserved, !imported.clientID.isEmpty, imported.expirySeconds > 0
        else {
            throw BrokerRefusal(.clientIdentifierNotValid, "the client ID cannot have a persistent session")
        }
        self.expirySeconds = min(imported.expirySeconds, limits.sessionExpiryLimit)
        guard self.expirySeconds > 0 else { throw .exceeds("max-session-expiry") }
        let remaining: UInt32 = min(imported.remainingSeconds, self.expirySeconds)
        let end: UInt64? = self.expirySeconds == .max ? nil : shared.nowMilliseconds + UInt64(remaining) * 1_000
        self.occasional.offlineDeadlines = OfflineDeadlines(endsAt: end, will: nil, willDueAt: 0)
        self.isOfflineInGroups = true
        self.needsNoRepeated = true
        for packetID in imported.receivedPacketIDs { _ = self.received.insert(packetID) }
        try self.add(imported.subscriptions, limits, shared.topicLimits)
        // Apply the queue limits as mosquitto does: count only payloads, and exclude as many messages as may be in
        // flight, even for an offline client.
        let counted: ArraySlice<ImportedSession.Delivery> = imported.deliveries.dropFirst(limits.maximumInflight)
        guard counted.count(where: { $0.state == .queued }) <= limits.maximumQueuedMessages else {
            throw .exceeds("max-queued-messages")
        }
        guard counted.dropLast().reduce(0, { $0 + $1.message.payload.readableBytes }) <= limits.maximumQueuedBytes
        else {
            throw .exceeds("max-queued-bytes")
        }
        self.queue = try SessionQueue(importing: imported.deliveries, shared)
        self.occasional.importMark = ImportMark.of(imported)
    }

    private mutating func add(
        _ requests: [Subscribe],
        _ limits: BrokerConfiguration,
        _ topics: TopicLimits
    ) throws(BrokerRefusal) {
        for request in requests {
            for subscription in request.subscriptions {
                let filter = FilterKey(Array(subscription.filter.utf8))
                guard topics.excess(of: filter.bytes) == nil else {
                    throw .exceeds("max-topic-length or max-topic-levels")
                }
                let options = SubscriptionOptions(
                    qos: subscription.maximumQoS.rawValue,
                    noLocal: subscription.noLocal,
                    retainAsPublished: subscription.retainAsPublished
                )
                let held = HeldSubscription(options: options, identifier: request.subscriptionIdentifier ?? 0)
                if self.subscriptions.updateValue(held, forKey: filter) == nil {
                    self.filterBytes += filter.bytes.count
                }
                if filter.isShared, self.shares.assign(filter.bytes) == nil { throw .exceeds("max-subscriptions") }
            }
        }
        guard self.subscriptions.count <= limits.maximumSubscriptions else { throw .exceeds("max-subscriptions") }
        guard self.filterBytes <= limits.maximumSubscriptionBytes else { throw .exceeds("max-subscription-bytes") }
    }
}

extension SessionQueue {
    init(importing deliveries: [ImportedSession.Delivery], _ shared: BrokerShared) throws(BrokerRefusal) {
        self.init()
        let encoder: LocalEncoder = shared.localEncoder(for: MessageView.importer)
        let time: UInt64 = shared.wallClock()
        var id: MessageID = .makeImported()
        var isConsistent: Bool = true
        for delivery in deliveries {
            id.sequence += 1
            let refusal: BrokerRefusal? = encoder.withView(of: delivery.message) { message in
                var message: MessageView = message
                if message.qos != .atMostOnce { message.id = id }
                PublicationTime.with(time, asOriginOf: message) { isConsistent = self.add(delivery, $0) }
            }
            if let refusal { throw refusal.withSettingName }
            guard isConsistent else { throw BrokerRefusal(.malformedPacket, "its messages in flight are inconsistent") }
            // The size is limited because a queue in memory is a single buffer.
            guard self.byteCount <= 2 << 30 else { throw .exceeds("2 GiB") }
        }
    }

    /// - Returns: false if the message cannot be in flight at this place in the queue.
    fileprivate mutating func add(_ delivery: ImportedSession.Delivery, _ message: MessageView) -> Bool {
        let identifier: UInt32 = delivery.subscriptionIdentifier
        let options = SendOptions(qos: message.qos, retain: message.retain, subscriptionIdentifier: identifier)
        guard delivery.state != .queued else {
            self.append(message, options)
            return true
        }
        guard self.find(delivery.packetID) == nil else { return false }
        var record = ByteBuffer()
        MessageRecord.append(message, qos: message.qos, to: &record)
        let sent: State = message.qos == .atLeastOnce ? .awaitingAck : .awaitingReceived
        var entry = Entry(length: record.readableBytes, options)
        entry.packetID = delivery.packetID
        entry.state = delivery.state == .received ? .awaitingComplete : sent
        self.lastPacketID = delivery.packetID
        // The other broker's identifiers need not be consecutive.
        self.hasGaps = true
        // The queue copies the record before the closure returns.
        return record.withUnsafeReadableBytes { self.add(migrated: RecordView($0), entry) }
    }
}

extension BrokerRefusal {
    static func exceeds(_ setting: String) -> BrokerRefusal { BrokerRefusal(.quotaExceeded, "it exceeds \(setting)") }

    /// This refusal with the name of the setting that an operator knows, instead of a `BrokerConfiguration` property.
    var withSettingName: BrokerRefusal {
        switch self.reason {
        case .packetTooLarge: .exceeds("max-packet-size")
        case .topicNameInvalid where !self.text.hasSuffix(DisallowedTopics.refusalText):
            .exceeds("max-topic-length or max-topic-levels")
        case _ where self == .retainedStoreFull:
            BrokerRefusal(self.reason, "the retained messages exceed max-retained-messages or max-retained-bytes")
        default: self
        }
    }
}
