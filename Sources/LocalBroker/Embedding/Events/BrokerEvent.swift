public import Protocol
import Support

/// An event on the local node, from `Broker.events(_:buffer:)`.
///
/// Later releases may add cases, so a `switch` in another package needs a `default`.
#if hasAttribute(nonexhaustive)
@nonexhaustive
#endif
public enum BrokerEvent: Sendable {
    /// The broker accepted a client and sent CONNACK.
    case connected(ClientInfo)
    /// A client's connection closed for the given reason.
    case disconnected(ClientInfo, ConnectionEnding)
    /// A client was refused with the given reason code, or with the closest return code in MQTT 3.
    case refused(ClientInfo, ReasonCode)
    /// The session with this client identifier ended, and its subscriptions and queued messages were deleted.
    case sessionEnded(String, SessionEnding)
    /// The retained message of this topic was set or removed, here or at another node.
    case retained(String)
    /// The client with this identifier added a subscription or changed its options.
    case subscribed(String, Subscription)
    /// The client with this identifier unsubscribed from a filter. The end of a session does not cause this event.
    case unsubscribed(String, from: String)
    /// The broker accepted a message from the named client, or from the application under its publisher name.
    case published(Message, by: String)
    /// A published message had no subscribers on any node.
    case unrouted(Message, by: String)
    /// The client with this identifier acknowledged a QoS 1 or 2 message. A message may go unreported if it was sent
    /// before the application requested `acknowledged` events.
    case acknowledged(Message, by: String)
    /// Messages for a client were dropped.
    case dropped(DroppedMessages)
    /// The given number of events were dropped because the consumer's buffer was full.
    case missed(Int)
}

extension BrokerEvent {
    /// The kinds of events to request from `Broker.events(_:buffer:)`.
    public struct Kinds: OptionSet, Hashable, Sendable {
        /// The bit mask. Its values can change between releases.
        public let rawValue: UInt32

        /// Creates a set from a bit mask.
        public init(rawValue: UInt32) {
            self.rawValue = rawValue
        }

        /// Clients that connect.
        public static let connected = Kinds(rawValue: 1 << 0)
        /// Clients that disconnect.
        public static let disconnected = Kinds(rawValue: 1 << 1)
        /// Clients that are refused. Unauthenticated clients can cause these events.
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
        /// Messages without subscribers. Each is copied.
        public static let unrouted = Kinds(rawValue: 1 << 8)
        /// Messages that a client acknowledges. Each is copied once per client.
        public static let acknowledged = Kinds(rawValue: 1 << 9)
        /// Messages that are dropped instead of delivered.
        public static let dropped = Kinds(rawValue: 1 << 10)

        /// The `connected`, `disconnected` and `sessionEnded` events.
        public static let clients: Kinds = [.connected, .disconnected, .sessionEnded]
        /// The `subscribed` and `unsubscribed` events.
        public static let subscriptions: Kinds = [.subscribed, .unsubscribed]
    }

    /// The event's kind. It is empty for `missed`, which any consumer can receive.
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
    /// A single line that is safe to log, whatever the names and topics contain.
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
