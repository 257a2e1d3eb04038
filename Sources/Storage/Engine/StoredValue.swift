/// A row in one of the broker's storage tables.
///
/// Times are milliseconds since the Unix epoch by the broker's own clock, which ignores changes to the system clock.
public enum StoredValue: Sendable, Equatable {
    case setting(Stored.Setting)
    case session(Stored.Session)
    case subscription(Stored.Subscription)
    case message(Stored.Message)
    case delivery(Stored.Delivery)
    case receipt(Stored.Receipt)
    case will(Stored.Will)
    case retained(Stored.Retained)

    /// The value's key in its table.
    public var key: StorageKey {
        switch self {
        case .setting(let value): .setting(value.name)
        case .session(let value): .session(value.number)
        case .subscription(let value): .subscription(session: value.session, filter: value.filter)
        case .message(let value): .message(value.number)
        case .delivery(let value): .delivery(session: value.session, message: value.message)
        case .receipt(let value): .receipt(session: value.session, packetID: value.packetID)
        case .will(let value): .will(session: value.session)
        case .retained(let value): .retained(topic: value.topic)
        }
    }
}

/// The key of a stored value.
public enum StorageKey: Sendable, Hashable {
    case setting(String)
    case session(UInt64)
    case subscription(session: UInt64, filter: [UInt8])
    case message(UInt64)
    case delivery(session: UInt64, message: UInt64)
    case receipt(session: UInt64, packetID: UInt16)
    case will(session: UInt64)
    case retained(topic: [UInt8])

    /// The session that the value belongs to; nil if it belongs to none.
    public var session: UInt64? {
        switch self {
        case .session(let number): number
        case .subscription(let session, _), .delivery(let session, _), .receipt(let session, _), .will(let session):
            session
        case .setting, .message, .retained: nil
        }
    }

    /// The table that the value is in.
    public var table: StorageTable {
        switch self {
        case .setting: .settings
        case .session: .sessions
        case .subscription: .subscriptions
        case .message: .messages
        case .delivery: .deliveries
        case .receipt: .receipts
        case .will: .wills
        case .retained: .retained
        }
    }

    /// Hashes the key. Every write hashes its keys several times, so the common kinds of key are reduced to a single
    /// word.
    public func hash(into hasher: inout Hasher) {
        let odd: UInt64 = 0x2545_f491_4f6c_dd1d
        switch self {
        case .setting(let name): hasher.combine(name)
        case .message(let number): hasher.combine(number)
        case .session(let session), .will(let session): hasher.combine(session &* odd)
        case .delivery(let session, let message): hasher.combine((session &* odd) ^ message)
        case .receipt(let session, let packetID): hasher.combine((session &* odd) ^ ~UInt64(packetID))
        // An array is otherwise hashed byte by byte. The pointers do not outlive the closures.
        case .retained(let topic): topic.withUnsafeBytes { hasher.combine(bytes: $0) }
        case .subscription(let session, let filter):
            hasher.combine(session)
            filter.withUnsafeBytes { hasher.combine(bytes: $0) }
        }
    }
}

/// The storage tables, ordered so that each follows the tables that it refers to.
public enum StorageTable: Sendable, CaseIterable {
    case settings
    case sessions
    case subscriptions
    case messages
    case deliveries
    case receipts
    case wills
    case retained
}

/// A namespace for the row types of the storage tables.
public enum Stored {
    /// A named item of the broker's own metadata.
    public struct Setting: Sendable, Equatable {
        public var name: String
        public var value: String

        public init(name: String, value: String) {
            self.name = name
            self.value = value
        }
    }

    /// A persistent session.
    public struct Session: Sendable, Equatable {
        /// The session's number, which is never reused.
        public var number: UInt64
        public var clientID: String
        public var userName: String?
        /// The session expiry interval in seconds, or `UInt32.max` for no expiry.
        public var expirySeconds: UInt32
        /// When its client was disconnected; 0 while it is connected.
        public var disconnectedAt: UInt64

        public init(
            number: UInt64,
            clientID: String,
            userName: String?,
            expirySeconds: UInt32,
            disconnectedAt: UInt64
        ) {
            self.number = number
            self.clientID = clientID
            self.userName = userName
            self.expirySeconds = expirySeconds
            self.disconnectedAt = disconnectedAt
        }
    }

    /// A topic filter that a session is subscribed to.
    public struct Subscription: Sendable, Equatable {
        public var session: UInt64
        /// UTF-8. A shared filter includes `$share/…`.
        public var filter: [UInt8]
        /// Bits 0–1 QoS, bit 2 No Local, bit 3 Retain As Published.
        public var options: UInt8
        /// MQTT 5's subscription identifier; 0 for none.
        public var identifier: UInt32
        /// The number by which deliveries name this shared subscription; 0 for an ordinary one.
        public var share: UInt16
        /// The topic at which delivery of retained messages resumes, in the store's order. It is empty before the first
        /// message, and `nil` after the last.
        public var retainedFrom: [UInt8]?

        public init(
            session: UInt64,
            filter: [UInt8],
            options: UInt8,
            identifier: UInt32,
            share: UInt16,
            retainedFrom: [UInt8]? = nil
        ) {
            self.session = session
            self.filter = filter
            self.options = options
            self.identifier = identifier
            self.share = share
            self.retainedFrom = retainedFrom
        }
    }

    /// A message that is queued for one or more sessions.
    public struct Message: Sendable, Equatable {
        public var number: UInt64
        /// Topic, properties, payload and expiry, in the form of `docs/internals/link-protocol.md`.
        public var record: [UInt8]

        public init(number: UInt64, record: [UInt8]) {
            self.number = number
            self.record = record
        }
    }

    /// The state of a message's delivery to one session. A session receives messages in the order of their numbers.
    public struct Delivery: Sendable, Equatable {
        public var session: UInt64
        public var message: UInt64
        public var qos: UInt8
        /// The packet identifier for this delivery.
        public var packetID: UInt16
        /// Whether the client has sent PUBREC for this QoS 2 message, and its PUBCOMP is still outstanding.
        public var isReceived: Bool
        public var retain: Bool
        public var share: UInt16
        public var identifier: UInt32
        /// The size of the message's record in bytes.
        public var size: UInt32

        public init(
            session: UInt64,
            message: UInt64,
            qos: UInt8,
            packetID: UInt16,
            isReceived: Bool,
            retain: Bool,
            share: UInt16,
            identifier: UInt32,
            size: UInt32
        ) {
            self.session = session
            self.message = message
            self.qos = qos
            self.packetID = packetID
            self.isReceived = isReceived
            self.retain = retain
            self.share = share
            self.identifier = identifier
            self.size = size
        }
    }

    /// A QoS 2 message that was received from a session's client and not released.
    public struct Receipt: Sendable, Equatable {
        public var session: UInt64
        public var packetID: UInt16

        public init(session: UInt64, packetID: UInt16) {
            self.session = session
            self.packetID = packetID
        }
    }

    /// The will of a client.
    public struct Will: Sendable, Equatable {
        /// The session's number. If the session ends with the connection, the will has a number of its own.
        public var session: UInt64
        /// The will message, in the format of `Stored.Message.record`.
        public var record: [UInt8]
        /// Seconds from its publication until it expires; nil for never.
        public var expirySeconds: UInt32?
        public var delaySeconds: UInt32
        /// When the will is due to be published; 0 while the client is connected.
        public var dueAt: UInt64

        public init(session: UInt64, record: [UInt8], expirySeconds: UInt32?, delaySeconds: UInt32, dueAt: UInt64) {
            self.session = session
            self.record = record
            self.expirySeconds = expirySeconds
            self.delaySeconds = delaySeconds
            self.dueAt = dueAt
        }
    }

    /// The retained message of a topic, or the tombstone of one.
    public struct Retained: Sendable, Equatable {
        /// The topic name in UTF-8.
        public var topic: [UInt8]
        /// The message in the format of `Stored.Message.record`. It is empty if the topic was cleared.
        public var record: [UInt8]
        /// The version that orders the retained messages of a topic. A higher stamp is newer.
        public var stamp: UInt64

        public init(topic: [UInt8], record: [UInt8], stamp: UInt64) {
            self.topic = topic
            self.record = record
            self.stamp = stamp
        }
    }
}
