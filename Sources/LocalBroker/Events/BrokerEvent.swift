public import Protocol
import Support

/// Something that has happened at this node: see `Broker.events`.
///
/// Later releases have more cases. So a `switch` in another package needs a `default`, and the compiler says so.
#if hasAttribute(nonexhaustive)
@nonexhaustive
#endif
public enum BrokerEvent: Sendable {
    /// A client has been told that it is connected.
    case connected(ClientInfo)
    /// A client's connection has ended, for this reason.
    case disconnected(ClientInfo, ConnectionEnding)
    /// A client was not let in. It was told this reason; a client of MQTT 3 was told the nearest one that it knows.
    case refused(ClientInfo, ReasonCode)
    /// The session of the client with this identifier has ended, with its subscriptions and all that waited in it.
    case sessionEnded(String, SessionEnding)
    /// The retained message of this topic was set or removed, here or at another node.
    case retained(String)
    /// The client with this identifier has a new subscription, or other options for one that it had.
    case subscribed(String, Subscription)
    /// The client with this identifier is no longer subscribed to this filter. Not told where its session ends.
    case unsubscribed(String, from: String)
    /// A message was taken from the client with this identifier, or from the application under the name that it gave to
    /// `Broker.publish`.
    case published(Message, by: String)
    /// A message was published as with `published`, and nobody subscribes to its topic, on any node.
    case unrouted(Message, by: String)
    /// The client with this identifier has told that it has a message of QoS 1 or 2. It may be missing for a message that was
    /// sent before anybody asked for these events.
    case acknowledged(Message, by: String)
    /// A client has not got messages that were for it.
    case dropped(DroppedMessages)
    /// In the place of so many events that are lost, as the reader was too slow for its buffer.
    case missed(Int)
}

extension BrokerEvent {
    /// Kinds of events, to choose from with `Broker.events`. Each is named after its event.
    public struct Kinds: OptionSet, Hashable, Sendable {
        /// A bit for each kind. Not the same in all releases.
        public let rawValue: UInt32

        /// The kinds with these bits.
        public init(rawValue: UInt32) {
            self.rawValue = rawValue
        }

        /// Clients that connect.
        public static let connected = Kinds(rawValue: 1 << 0)
        /// Connections of clients that end.
        public static let disconnected = Kinds(rawValue: 1 << 1)
        /// Clients that are not let in. Anybody can cause these events.
        public static let refused = Kinds(rawValue: 1 << 2)
        /// Sessions that end.
        public static let sessionEnded = Kinds(rawValue: 1 << 3)
        /// Retained messages that are set or removed.
        public static let retained = Kinds(rawValue: 1 << 4)
        /// Subscriptions that clients make.
        public static let subscribed = Kinds(rawValue: 1 << 5)
        /// Subscriptions that end before their session.
        public static let unsubscribed = Kinds(rawValue: 1 << 6)
        /// Messages that are published at this node. Each is copied.
        public static let published = Kinds(rawValue: 1 << 7)
        /// Messages that nobody gets. Each is copied.
        public static let unrouted = Kinds(rawValue: 1 << 8)
        /// Messages that a client has received. Each is copied, and as often as there are such clients.
        public static let acknowledged = Kinds(rawValue: 1 << 9)
        /// Messages that a client does not get.
        public static let dropped = Kinds(rawValue: 1 << 10)

        /// Who comes and goes, and whose session ends.
        public static let clients: Kinds = [.connected, .disconnected, .sessionEnded]
        /// Who subscribes to what.
        public static let subscriptions: Kinds = [.subscribed, .unsubscribed]
    }

    /// Its kind; none for `missed`, which every reader may get.
    public var kind: Kinds {
        switch self {
        case .connected: .connected
        case .disconnected: .disconnected
        case .refused: .refused
        case .sessionEnded: .sessionEnded
        case .retained: .retained
        case .subscribed: .subscribed
        case .unsubscribed: .unsubscribed
        case .published: .published
        case .unrouted: .unrouted
        case .acknowledged: .acknowledged
        case .dropped: .dropped
        case .missed: []
        }
    }
}

extension BrokerEvent: CustomStringConvertible {
    /// One line for a log, whatever clients have put into their names and topics.
    public var description: String {
        switch self {
        case .connected(let client): ClientChange.connected.text(for: client.clientID)
        case .disconnected(let client, let ending): ClientChange.disconnected(ending).text(for: client.clientID)
        case .refused(let client, let reason): "refused: \(client.clientID.logged), \(reason.meaning) (\(reason))"
        case .sessionEnded(let client, let ending): ClientChange.sessionEnded(ending).text(for: client)
        case .retained(let topic): "retained: \(topic.logged)"
        case .subscribed(let client, let subscription):
            "subscribed: \(client.logged) to \(subscription.filter.logged), QoS \(subscription.maximumQoS.rawValue)"
        case .unsubscribed(let client, let filter): "unsubscribed: \(client.logged) from \(filter.logged)"
        case .published(let message, let client): "published: \(message.topic.logged) by \(client.logged)"
        case .unrouted(let message, let client): "unrouted: \(message.topic.logged) by \(client.logged)"
        case .acknowledged(let message, let client): "acknowledged: \(message.topic.logged) by \(client.logged)"
        case .dropped(let messages): "dropped: \(messages)"
        case .missed(let count): "missed: \(count)"
        }
    }
}
