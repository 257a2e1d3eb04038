import Dunlin
import DunlinControl
import NIOCore
import Protocol
import Support

/// The importable content of a mosquitto database: the retained messages and sessions that have not expired.
struct MosquittoContent {
    /// A message in a session, without its content.
    struct Delivery {
        var offset: Int
        var qos: QoS
        var retain: Bool
        var state: ImportedSession.Delivery.State = .queued
        var packetID: UInt16 = 0
        var subscriptionIdentifier: UInt32
        var isForBridge: Bool = false
    }

    struct Session {
        /// The session without its deliveries.
        var head: ImportedSession
        var deliveries: [Delivery] = []
        var isBridge: Bool = false
        var isOnOpenListener: Bool = false

        var isEmpty: Bool {
            self.deliveries.isEmpty && self.head.subscriptions.isEmpty && self.head.receivedPacketIDs.isEmpty
        }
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
    private var messagesOfExpiredSessions: Int = 0
    private var messagesWithoutSession: Int = 0
    private var forwardedMessages: Int = 0
    private var emptySessions: Int = 0
    private let target: ImportTarget
    /// For each of mosquitto's bridges that the node lacks, how many messages it has not forwarded.
    private(set) var strandedBacklogs: [String: Int] = [:]

    var hasUserNames: Bool { self.database.format > 5 }

    /// Notes for the operator about the data that is not imported.
    var notes: [String] {
        let skipped: [(count: Int, noun: String, reason: String)] = [
            (self.expiredMessages, "expired or $SYS message", ""),
            (self.expiredSessions, "expired session", ""),
            (self.messagesOfExpiredSessions, "message", " of expired sessions"),
            (self.messagesWithoutSession, "message", " of sessions that mosquitto did not save"),
            (self.forwardedMessages, "message", " that a remote broker has already had"),
            (self.emptySessions, "session", " without subscriptions or messages"),
            (self.database.invalidResponseTopics, "invalid Response Topic", "; the messages are imported without it"),
        ]
        var notes: [String] = skipped.filter { $0.count > 0 }.map {
            "Skipped \(counted($0.count, $0.noun))\($0.reason)."
        }
        if self.missingMessages > 0 {
            notes.append("The file refers to \(counted(self.missingMessages, "message")) that it does not contain.")
        }
        for (name, count) in self.strandedBacklogs.sorted(by: { $0.key < $1.key }) {
            notes.append(
                "Skipped \(name.logged), the session of a mosquitto bridge, with \(counted(count, "queued message"))."
            )
        }
        let doubtful: [String] = self.database.clients.filter { $0.mayBeAnonymous && !self.isOnOpenListener($0) }.map(
            \.id.logged
        )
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

    init(_ database: MosquittoDatabase, nowSeconds: Int64, target: ImportTarget = ImportTarget()) throws(ControlFailure)
    {
        self.target = target
        self.database = database
        self.nowSeconds = nowSeconds
        var indices: [[UInt8]: Int] = [:]
        let requests: [String: [(client: String, request: Subscribe)]] = Dictionary(
            grouping: database.subscriptions,
            by: \.client
        )
        for client in database.clients {
            let subscriptions: [Subscription] = requests[client.id]?.flatMap(\.request.subscriptions) ?? []
            guard let session: Session = self.session(of: client, subscriptions) else { continue }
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
        let saved = Set(database.clients.map(\.id))
        for entry in database.entries where !entry.isIncoming {
            guard let index: Int = indices[Array(entry.client.utf8)] else {
                if saved.contains(entry.client) {
                    self.messagesOfExpiredSessions += 1
                } else {
                    self.messagesWithoutSession += 1
                }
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
        for index in self.sessions.indices {
            if self.sessions[index].isBridge { try self.assignBacklog(index) } else { try self.putInFlightFirst(index) }
        }
        // Empty sessions are dropped. mosquitto does not save shared subscriptions, so a member of a share group might
        // not subscribe again if CONNACK reported that its session is present.
        self.emptySessions = self.sessions.count { $0.isEmpty && !$0.isBridge }
        self.sessions.removeAll(where: \.isEmpty)
        for id in Set(database.messages.keys).subtracting(database.retained + database.entries.map(\.message)) {
            if try self.liveMessage(id) != nil { self.messagesWithoutSession += 1 }
        }
    }

    /// Whether a saved client is one of mosquitto's own bridges. Before mosquitto 2.1, a bridge is saved without an
    /// expiry interval; later releases save it without a listener. A bridge subscribes with No Local and Retain As
    /// Published, and its client ID begins with `local.` unless `local_clientid` is set.
    private func isBridge(_ client: MosquittoDatabase.Client, _ subscriptions: [Subscription]) -> Bool {
        if self.target.bridgeNames[client.id] != nil { return true }
        let hasOptions: Bool = subscriptions.allSatisfy { $0.noLocal && $0.retainAsPublished }
        let lacksListener: Bool = self.hasUserNames && client.listenerPort == 0
        if client.id.hasPrefix("local.") {
            return client.expirySeconds == 0 || self.database.format < 5 || lacksListener && hasOptions
        }
        guard hasOptions, !subscriptions.isEmpty else { return false }
        return client.expirySeconds == 0
            || lacksListener && self.target.bridge(for: client.id, filters: subscriptions.map(\.filter)) != nil
    }

    /// Gives a bridge's messages to the node's bridge, which has its own subscriptions and packet identifiers.
    private mutating func assignBacklog(_ index: Int) throws(ControlFailure) {
        var session: Session = self.sessions[index]
        let filters: [String] = exchange(&session.head.subscriptions, with: []).flatMap(\.subscriptions).map(\.filter)
        for old in try self.inOrderOfPublication(exchange(&session.deliveries, with: [])) {
            // Skip the messages that the remote broker has received, and those that came from it. The latter can be
            // here because mosquitto queues all retained messages when it starts.
            guard old.state != .received, try self.database.publisher(ofMessageAt: old.offset) != session.head.clientID
            else {
                self.forwardedMessages += 1
                continue
            }
            session.deliveries.append(
                Delivery(
                    offset: old.offset,
                    qos: old.qos,
                    retain: old.retain,
                    subscriptionIdentifier: 0,
                    isForBridge: true
                )
            )
        }
        if let name: String = self.target.bridge(for: session.head.clientID, filters: filters) {
            session.head.clientID = "$bridge/\(name)"
        } else {
            if !session.deliveries.isEmpty { self.strandedBacklogs[session.head.clientID] = session.deliveries.count }
            (session.deliveries, session.head.receivedPacketIDs) = ([], [])
        }
        self.sessions[index] = session
    }

    /// Sorts deliveries by message ID. mosquitto can reorder a disconnected bridge's queue, and a repeated import
    /// relies on new messages coming last.
    private func inOrderOfPublication(_ deliveries: [Delivery]) throws(ControlFailure) -> [Delivery] {
        var ids: [UInt64] = []
        for delivery in deliveries { ids.append(try self.database.message(at: delivery.offset).id) }
        func spread(_ ids: [UInt64]) -> UInt64 { (ids.max() ?? 0) - (ids.min() ?? 0) }
        // The file has the byte order of mosquitto's machine. That is assumed to be the order that gives the IDs the
        // smaller range.
        if spread(ids.map(\.byteSwapped)) <= spread(ids) { ids = ids.map(\.byteSwapped) }
        return zip(ids, deliveries).sorted { $0.0 < $1.0 }.map(\.1)
    }

    /// Whether the client's listener does not authenticate. mosquitto saves the user name that a client has sent, even
    /// if the listener ignores it.
    private func isOnOpenListener(_ client: MosquittoDatabase.Client) -> Bool {
        self.target.portsWithoutAuthentication.contains(Int(client.listenerPort))
    }

    private mutating func session(of client: MosquittoDatabase.Client, _ subscriptions: [Subscription]) -> Session? {
        guard !self.isBridge(client, subscriptions) else {
            let head = ImportedSession(clientID: client.id, userName: nil, expirySeconds: .max, remainingSeconds: .max)
            return Session(head: head, isBridge: true)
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
                userName: self.isOnOpenListener(client) ? nil : client.userName,
                expirySeconds: client.expirySeconds,
                remainingSeconds: remaining
            ),
            isOnOpenListener: self.isOnOpenListener(client)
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

    /// Routes an incoming QoS 2 message as mosquitto would have done at PUBREL. The publisher has received PUBREC, and
    /// will not send the message again.
    private mutating func route(_ entry: MosquittoDatabase.Entry) throws(ControlFailure) {
        guard let (offset, message) = try self.liveMessage(entry.message) else { return }
        if message.retain {
            let database: MosquittoDatabase = self.database
            // Decoding cannot fail, because every message was already decoded when the file was validated.
            self.retained.removeAll {
                (try? database.message(at: $0).message.topic.utf8.elementsEqual(message.topic.utf8)) == true
            }
            if message.payload.readableBytes > 0 { self.retained.append(offset) }
        }
        for index in self.sessions.indices {
            let isOwn: Bool = self.sessions[index].head.clientID == entry.client
            let matches: [(request: Subscribe, subscription: Subscription)] = self.sessions[index].head.subscriptions
                .map { ($0, $0.subscriptions[0]) }
                .filter {
                    TopicFilter.matches(filter: $0.1.filter, topic: message.topic)
                        && !(isOwn && ($0.1.noLocal || self.sessions[index].isBridge))
                }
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
        var resolved = ImportedSession.Delivery(
            message,
            state: delivery.state,
            packetID: delivery.packetID,
            subscriptionIdentifier: delivery.subscriptionIdentifier
        )
        if delivery.isForBridge { resolved.sourceID = try self.database.message(at: delivery.offset).id }
        return resolved
    }
}
