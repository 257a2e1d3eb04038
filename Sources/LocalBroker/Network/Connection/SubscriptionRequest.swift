import Protocol

/// One filter of a SUBSCRIBE, with its options and any decision that has already been made about it.
struct SubscriptionRequest: Sendable {
    var filter: [UInt8]
    var maximumQoS: QoS
    var noLocal: Bool
    var retainAsPublished: Bool
    var retainHandling: Subscription.RetainHandling
    /// The reason code for SUBACK if no subscription is made for this filter; nil if one is to be made.
    var reasonCode: ReasonCode?

    init(_ request: SubscriptionView, filter: [UInt8]) {
        self.filter = filter
        self.maximumQoS = request.maximumQoS
        self.noLocal = request.noLocal
        self.retainAsPublished = request.retainAsPublished
        self.retainHandling = request.retainHandling
    }

    /// Creates a request from the application's subscription, which is validated here because no decoder has seen it.
    init(_ subscription: Subscription) {
        self.filter = Array(subscription.filter.utf8)
        self.maximumQoS = subscription.maximumQoS
        self.noLocal = subscription.noLocal
        self.retainAsPublished = subscription.retainAsPublished
        self.retainHandling = subscription.retainHandling
        let isValid = self.filter.withUnsafeBytes { TopicFilter.isValid($0) }
        // A shared subscription must not have No Local. [MQTT-3.8.3-4]
        if !isValid || self.isShared && self.noLocal { self.reasonCode = .topicFilterInvalid }
    }

    var isShared: Bool { RouteTrie.isShared(self.filter) }

    /// The options for the route.
    var options: SubscriptionOptions {
        SubscriptionOptions(
            qos: self.maximumQoS.rawValue,
            noLocal: self.noLocal,
            retainAsPublished: self.retainAsPublished
        )
    }

    var subscription: Subscription {
        Subscription(
            filter: String(decoding: self.filter, as: UTF8.self),
            maximumQoS: self.maximumQoS,
            noLocal: self.noLocal,
            retainAsPublished: self.retainAsPublished,
            retainHandling: self.retainHandling
        )
    }
}

/// One filter of an UNSUBSCRIBE.
struct UnsubscriptionRequest: Sendable {
    var filter: [UInt8]
    /// The reason code for UNSUBACK if the subscription stays; nil if it is to be removed.
    var reasonCode: ReasonCode?
}

/// A change to a session's subscriptions, and the work that remains for it.
///
/// Owned by its shard's event loop. Like the fields of `Shard`, its fields are exempt from the exclusivity check,
/// because each access is a single append or read.
final class SubscriptionChange {
    /// The template for all new routes.
    @exclusivity(unchecked) var route = Route(
        subscriber: SubscriberID(rawValue: 0),
        options: SubscriptionOptions(rawValue: 0)
    )
    /// The reason codes for SUBACK or UNSUBACK.
    @exclusivity(unchecked) var reasons: [ReasonCode] = []
    @exclusivity(unchecked) var operations: [RouteOperation] = []
    /// The indices of the operations that need retained messages, which are sent when all publishers see the routes.
    @exclusivity(unchecked) var retained: [Int] = []
    /// Whether any operation in `retained` is for this node's `$SYS` topics, which are in a separate store.
    var wantsStatus = false
    /// The retained messages must be sent even after a restart.
    var isOwed = false
    /// The indices of the operations that are exempt from `isOwed`, because they repeat a subscription that matches no
    /// retained message.
    var unstoredReplays: Set<Int> = []
    /// `TakenMessages.count` when the change began.
    var takenCount: UInt64 = 0

    func clear() {
        self.reasons.removeAll(keepingCapacity: true)
        self.operations.removeAll(keepingCapacity: true)
        self.retained.removeAll(keepingCapacity: true)
        self.wantsStatus = false
        if self.isOwed { self.unstoredReplays = [] }
        self.isOwed = false
    }
}

@available(*, unavailable)
extension SubscriptionChange: Sendable {}
