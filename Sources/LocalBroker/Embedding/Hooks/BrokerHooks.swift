public import Protocol

/// Hooks that let an application validate, modify or refuse messages and subscriptions.
///
/// Hooks run on the client's node, after limits, the ACL and the authorizer. Configure the same hooks on every node.
/// While a hook runs, the client's later packets wait, including PINGREQ, so a slow hook can make the client time out.
///
/// If a hook throws or exceeds ``timeout``, the broker logs the failure and does not deliver the message. An
/// MQTT 5 client receives 0x83. An MQTT 3 client that expects an acknowledgement is disconnected, so that it
/// retransmits. A subscription fails with 0x83, or 0x80 in MQTT 3.1.1.
///
/// Hooks run for up to ``AccessConfiguration/maximumPendingDecisions`` clients at a time. The broker stops reading from
/// further clients until their turn.
public struct BrokerHooks: Sendable {
    /// The hook for messages and wills.
    public var publish: PublishHook?
    /// Validates each filter of a SUBSCRIBE packet, and can rewrite the filter and its options.
    ///
    /// A rewritten filter is checked against limits, but not the ACL. The hook is not called for the subscriptions of a
    /// resumed session.
    ///
    /// When an UNSUBSCRIBE names a filter that the session lacks, the broker calls this hook again to find the
    /// rewritten one. Rewrites must therefore be deterministic, and must not produce filters that clients also request
    /// directly.
    public var subscribe: (@Sendable (inout Subscription, ClientInfo) async throws -> SubscribeVerdict)?
    /// Validates each filter of an UNSUBSCRIBE packet. After `drop` or `refuse`, the subscription remains.
    public var unsubscribe: (@Sendable (String, ClientInfo) async throws -> SubscribeVerdict)?
    /// Decides whether a connected or offline client receives a message, given the message and the client identifier.
    ///
    /// The hook runs on an event loop of the node that has the session, and must return within microseconds. A message
    /// denied to a member of a share group is not offered to another member. The application's own subscriptions bypass
    /// the hook.
    public var deliver: (@Sendable (Message, _ receiver: String) -> Bool)?
    /// The time after which a hook's task is cancelled, rounded up to seconds. Defaults to 10 seconds.
    public var timeout: Duration = .seconds(10)

    /// Creates an empty set of hooks.
    public init() {}

    /// Whether there are no hooks for the packets that clients send. The `deliver` hook does not count.
    var isEmpty: Bool { self.publish == nil && self.subscribe == nil && self.unsubscribe == nil }
}

/// A hook that validates or modifies the messages that clients publish to selected topics.
///
/// ```swift
/// configuration.hooks.publish = PublishHook(topics: ["orders/#"]) { message, client in
///     guard message.payload.readableBytes <= 4096 else { return .refuse(.quotaExceeded) }
///     message[userProperty: "customer"] = client.userName
///     return .accept
/// }
/// ```
///
/// Each client's messages are processed in order, and different clients concurrently. A will is checked when its client
/// connects. The hook is not called for retransmitted QoS 2 messages, messages from other nodes, or messages that the
/// application publishes, even from a hook.
///
/// If the hook sets an invalid topic or one under `$SYS`, the message is refused with 0x90. Changing the QoS sets the
/// maximum for subscribers, but does not affect the publisher's acknowledgements.
public struct PublishHook: Sendable {
    enum Form: Sendable {
        case waiting(@Sendable (inout Message, ClientInfo) async throws -> PublishVerdict)
        case immediate(@Sendable (inout Message, ClientInfo) throws -> PublishVerdict)
    }

    let topics: HookTopics
    let form: Form

    private init(topics: HookTopics, form: Form) {
        self.topics = topics
        self.form = form
    }

    /// Creates an asynchronous hook, which runs outside the event loops and can wait for a database, for example.
    ///
    /// - Parameter topics: The topic filters to intercept. An invalid or shared filter traps. `#` does not match topics
    ///   that begin with `$`.
    public init(
        topics: [String] = ["#"],
        _ body: @escaping @Sendable (inout Message, ClientInfo) async throws -> PublishVerdict
    ) {
        self.init(topics: HookTopics(topics), form: .waiting(body))
    }

    /// Creates a synchronous hook, which is much faster. It runs on the event loop and must return within microseconds.
    ///
    /// - Parameter topics: The topic filters to intercept. An invalid or shared filter traps.
    public static func immediate(
        topics: [String] = ["#"],
        _ body: @escaping @Sendable (inout Message, ClientInfo) throws -> PublishVerdict
    ) -> PublishHook {
        PublishHook(topics: HookTopics(topics), form: .immediate(body))
    }
}

/// A hook's decision about a message.
public enum PublishVerdict: Sendable, Hashable {
    /// Publishes the message with the hook's changes.
    case accept
    /// Acknowledges the message and discards it.
    case drop
    /// Refuses the message. A reason code that is invalid in PUBACK is replaced by 0x87.
    ///
    /// MQTT 3 clients receive a normal acknowledgement. A client whose will is refused cannot connect.
    case refuse(ReasonCode)
    /// Disconnects the client and discards its later messages. A reason code that is invalid in DISCONNECT is replaced
    /// by 0x87.
    case disconnect(ReasonCode)
}

/// A hook's decision about a request to subscribe or unsubscribe.
public enum SubscribeVerdict: Sendable, Hashable {
    /// Applies the request with the hook's changes.
    case accept
    /// Reports success to the client without applying the request.
    case drop
    /// Refuses the request. A reason code that is invalid in SUBACK or UNSUBACK is replaced by 0x87.
    ///
    /// MQTT 3.1.1 reports a failed subscription without a reason, and cannot report a failure to unsubscribe.
    case refuse(ReasonCode)
    /// Disconnects the client and ignores the whole packet. A reason code that is invalid in DISCONNECT is replaced by
    /// 0x87.
    case disconnect(ReasonCode)
}
