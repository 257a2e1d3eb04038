import Dunlin
import DunlinControl
import NIOCore
import Protocol
import Support

/// What there is to import from a mosquitto database: the retained messages and sessions that have not expired.
struct MosquittoContent {
    /// A message in a session, without its content.
    struct Delivery {
        var offset: Int
        var qos: QoS
        var retain: Bool
        var state: ImportedSession.Delivery.State = .queued
        var packetID: UInt16 = 0
        var subscriptionIdentifier: UInt32
    }

    struct Session {
        /// Everything but the deliveries.
        var head: ImportedSession
        var deliveries: [Delivery] = []
    }

    /// Values of mosquitto's message states.
    private static let awaitingAcknowledgement: Set<UInt8> = [3, 5]
    private static let awaitingCompletion: Set<UInt8> = [6, 9]

    private let database: MosquittoDatabase
    private let nowSeconds: Int64
    /// The offsets of the retained messages.
    private(set) var retained: [Int] = []
    private(set) var sessions: [Session] = []
    private var expiredMessages: Int = 0
    private var expiredSessions: Int = 0
    private var missingMessages: Int = 0
    /// For each of mosquitto's bridges, how many messages it has not forwarded.
    private var bridges: [String: Int] = [:]

    var hasUserNames: Bool { self.database.format > 5 }

    /// What was left out.
    var notes: [String] {
        var notes: [String] = []
        if self.expiredMessages > 0 {
            notes.append("Skipped \(counted(self.expiredMessages, "expired or $SYS message")).")
        }
        if self.expiredSessions > 0 { notes.append("Skipped \(counted(self.expiredSessions, "expired session")).") }
        if self.missingMessages > 0 {
            notes.append("The file refers to \(counted(self.missingMessages, "message")) that it does not contain.")
        }
        for (name, count) in self.bridges.sorted(by: { $0.key < $1.key }) {
            let advice: String =
                count == 0
                ? "" : " To forward its \(counted(count, "queued message")), run mosquitto until it has caught up."
            notes.append("Skipped \(name.logged), the session of a mosquitto bridge.\(advice)")
        }
        let doubtful: [String] = self.database.clients.filter(\.mayBeAnonymous).map(\.id.logged)
        if !doubtful.isEmpty {
            notes.append(
                """
                mosquitto may have saved a user name for anonymous clients. If one of these is refused as not authorized, \
                delete its session: \(doubtful.joined(separator: ", "))
                """
            )
        }
        return notes
    }

    init(_ database: MosquittoDatabase, nowSeconds: Int64) throws(ControlFailure) {
        self.database = database
        self.nowSeconds = nowSeconds
        var indices: [[UInt8]: Int] = [:]
        for client in database.clients {
            guard let session: Session = self.session(of: client) else { continue }
            guard indices.updateValue(self.sessions.count, forKey: Array(client.id.utf8)) == nil else {
                throw ControlFailure("it is damaged: client \(client.id.logged) occurs twice")
            }
            self.sessions.append(session)
        }
        for (client, request) in database.subscriptions {
            if let index: Int = indices[Array(client.utf8)] { self.sessions[index].head.subscriptions.append(request) }
        }
        for id in database.retained {
            guard let (offset, message) = try self.liveMessage(id), message.payload.readableBytes > 0 else { continue }
            self.retained.append(offset)
        }
        for entry in database.entries where !entry.isIncoming {
            guard let index: Int = indices[Array(entry.client.utf8)] else {
                self.bridges[entry.client]? += 1
                continue
            }
            try self.add(entry, to: index)
        }
        for entry in database.entries where entry.isIncoming && entry.qos == .exactlyOnce {
            if let index: Int = indices[Array(entry.client.utf8)], entry.packetID != 0 {
                self.sessions[index].head.receivedPacketIDs.append(entry.packetID)
            }
            try self.route(entry)
        }
        for index in self.sessions.indices { try self.putInFlightFirst(index) }
    }

    /// Before 2.1, a bridge is saved without an expiry interval. Later, it has no listener and subscribes with No Local.
    private func isBridge(_ client: MosquittoDatabase.Client) -> Bool {
        guard client.id.hasPrefix("local.") else { return false }
        return client.expirySeconds == 0
            || self.hasUserNames && client.listenerPort == 0
                && self.database.subscriptions.allSatisfy {
                    $0.client != client.id || $0.request.subscriptions[0].noLocal
                }
    }

    private mutating func session(of client: MosquittoDatabase.Client) -> Session? {
        // Such a session would fill up, because no client ever resumes it.
        guard !self.isBridge(client) else {
            self.bridges[client.id] = 0
            return nil
        }
        let isCounting: Bool = client.expirySeconds != .max && client.expiresAt > 0
        let remaining: UInt32 = isCounting ? UInt32(clamping: client.expiresAt - self.nowSeconds) : client.expirySeconds
        guard remaining > 0, client.expirySeconds > 0, !client.id.isEmpty else {
            self.expiredSessions += 1
            return nil
        }
        return Session(
            head: ImportedSession(
                clientID: client.id,
                userName: client.userName,
                expirySeconds: client.expirySeconds,
                remainingSeconds: remaining
            )
        )
    }

    /// - Parameter isInFlight: once its delivery has begun, a message does not expire. [MQTT-4.3.3-7]
    private mutating func liveMessage(
        _ id: UInt64,
        isInFlight: Bool = false
    ) throws(ControlFailure) -> (offset: Int, message: Message)? {
        guard let offset: Int = self.database.messages[id] else {
            self.missingMessages += 1
            return nil
        }
        let (_, message, expiresAt): (UInt64, Message, Int64) = try self.database.message(at: offset)
        let isSystem: Bool = "\(message.topic.prefix(5))/".hasPrefix("$SYS/")
        guard !isSystem, isInFlight || expiresAt == 0 || expiresAt > self.nowSeconds else {
            self.expiredMessages += 1
            return nil
        }
        return (offset, message)
    }

    private mutating func add(_ entry: MosquittoDatabase.Entry, to index: Int) throws(ControlFailure) {
        var state: ImportedSession.Delivery.State = .queued
        if entry.qos != .atMostOnce, entry.packetID != 0 {
            if entry.wasSent || Self.awaitingAcknowledgement.contains(entry.state) { state = .inFlight }
            if entry.qos == .exactlyOnce, Self.awaitingCompletion.contains(entry.state) { state = .received }
        }
        guard let (offset, _) = try self.liveMessage(entry.message, isInFlight: state != .queued) else { return }
        self.sessions[index].deliveries.append(
            Delivery(
                offset: offset,
                qos: entry.qos,
                retain: entry.retain,
                state: state,
                packetID: entry.packetID,
                subscriptionIdentifier: entry.subscriptionIdentifier
            )
        )
    }

    /// Does what mosquitto would have done at PUBREL. The publisher has PUBREC, and will not send the message again.
    private mutating func route(_ entry: MosquittoDatabase.Entry) throws(ControlFailure) {
        guard let (offset, message) = try self.liveMessage(entry.message) else { return }
        if message.retain {
            let database: MosquittoDatabase = self.database
            // All messages have been decoded once.
            self.retained.removeAll {
                (try? database.message(at: $0).message.topic.utf8.elementsEqual(message.topic.utf8)) == true
            }
            if message.payload.readableBytes > 0 { self.retained.append(offset) }
        }
        for index in self.sessions.indices {
            let isOwn: Bool = self.sessions[index].head.clientID == entry.client
            let matches: [(request: Subscribe, subscription: Subscription)] = self.sessions[index].head.subscriptions
                .map { ($0, $0.subscriptions[0]) }
                .filter { TopicFilter.matches(filter: $0.1.filter, topic: message.topic) && !(isOwn && $0.1.noLocal) }
            guard let best = matches.max(by: { $0.subscription.maximumQoS < $1.subscription.maximumQoS }),
                best.subscription.maximumQoS != .atMostOnce
            else { continue }
            self.sessions[index].deliveries.append(
                Delivery(
                    offset: offset,
                    qos: best.subscription.maximumQoS,
                    retain: message.retain && best.subscription.retainAsPublished,
                    subscriptionIdentifier: best.request.subscriptionIdentifier ?? 0
                )
            )
        }
    }

    private mutating func putInFlightFirst(_ index: Int) throws(ControlFailure) {
        let all: [Delivery] = self.sessions[index].deliveries
        let inFlight: [Delivery] = all.filter { $0.state != .queued }
        guard Set(inFlight.map(\.packetID)).count == inFlight.count else {
            throw ControlFailure(
                "it is damaged: two messages in flight to \(self.sessions[index].head.clientID.logged) have one packet identifier"
            )
        }
        if !inFlight.isEmpty { self.sessions[index].deliveries = inFlight + all.filter { $0.state == .queued } }
    }

    // MARK: Messages

    /// The message with the lifetime that it had left when the file was read.
    func message(at offset: Int) throws(ControlFailure) -> Message {
        var (_, message, expiresAt): (UInt64, Message, Int64) = try self.database.message(at: offset)
        if expiresAt > 0 {
            message.properties.messageExpiryInterval = UInt32(clamping: max(1, expiresAt - self.nowSeconds))
        }
        return message
    }

    func resolve(_ delivery: Delivery) throws(ControlFailure) -> ImportedSession.Delivery {
        var message: Message = try self.message(at: delivery.offset)
        (message.qos, message.retain) = (delivery.qos, delivery.retain)
        return ImportedSession.Delivery(
            message,
            state: delivery.state,
            packetID: delivery.packetID,
            subscriptionIdentifier: delivery.subscriptionIdentifier
        )
    }
}
