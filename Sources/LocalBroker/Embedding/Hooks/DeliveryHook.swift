import NIOCore
import Protocol

/// Calls the application's `deliver` hook. The `Message` is created once for all its receivers. Owned by the shard's
/// event loop.
final class DeliveryHook {
    private let body: @Sendable (Message, String) -> Bool
    private var message: Message?

    /// Returns nil if there is no such hook.
    init?(_ hooks: BrokerHooks) {
        guard let body = hooks.deliver else { return nil }
        self.body = body
    }

    func beginMessage() {
        self.message = nil
    }

    /// Whether a session may receive the current message.
    func allows(_ view: MessageView, to session: Session, nowMilliseconds: UInt64) -> Bool {
        // The application's own subscriptions bypass the hook.
        guard session.feed == nil else { return true }
        if self.message == nil {
            // This throws only for properties that every node rejects.
            self.message = try? HookDecision.message(view, arrival: nowMilliseconds)
            // Subscription identifiers are specific to one receiver.
            if view.properties.count > 0 { self.message?.properties.subscriptionIdentifiers = [] }
        }
        return self.message.map { self.body($0, session.clientID.text) } ?? false
    }
}

@available(*, unavailable)
extension DeliveryHook: Sendable {}
