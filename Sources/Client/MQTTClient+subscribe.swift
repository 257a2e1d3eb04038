import NIOCore
public import Protocol
import Synchronization

extension MQTTClient {
    /// Subscribes to topic filters, passes their messages to a closure, and unsubscribes when the closure returns.
    ///
    /// ```swift
    /// try await client.subscribe(to: Subscription(filter: "orders/press-4", maximumQoS: .exactlyOnce)) { orders in
    ///     for try await order in orders { try await press.run(order.text) }
    /// }
    /// ```
    ///
    /// By default, a message is acknowledged when the loop requests the next one. If `body` throws, the subscription
    /// remains on the server and the current message stays unacknowledged, so that it can be redelivered.
    ///
    /// - Throws: ``MQTTError`` if a filter is invalid or refused, or any error that `body` throws.
    @discardableResult
    public func subscribe<Result>(
        to subscriptions: Subscription...,
        options: ReadingOptions = ReadingOptions(),
        _ body: (MQTTMessages) async throws -> Result
    ) async throws -> Result {
        try await self.subscribe(to: subscriptions, options: options, body)
    }

    /// Subscribes to an array of topic filters for the duration of a closure, like the variadic overload.
    @discardableResult
    public func subscribe<Result>(
        to subscriptions: [Subscription],
        options: ReadingOptions = ReadingOptions(),
        _ body: (MQTTMessages) async throws -> Result
    ) async throws -> Result {
        try Self.validate(subscriptions.map(\.filter))
        let feed = MessageFeed(options, self.mailbox)
        let reader = self.lastReader.add(1, ordering: .relaxed).newValue
        try await self.open(reader, subscriptions, feed)
        do {
            let result = try await body(MQTTMessages(feed: feed))
            feed.finishCurrent()
            _ = self.mailbox.post(.call { $0.unsubscribe(reader, keepsSubscription: options.keepsSubscription) })
            return result
        } catch {
            // Keep the subscription, so that the server can redeliver the message that caused the error.
            _ = self.mailbox.post(.call { $0.unsubscribe(reader, keepsSubscription: true) })
            throw error
        }
    }

    // Without these overloads, the compiler fails to produce a diagnostic for a call that lacks the closure.
    @available(*, unavailable, message: "pass a closure: subscribe(to: filter) { for try await message in $0 { ... } }")
    public func subscribe(
        to subscriptions: Subscription...,
        options: ReadingOptions = ReadingOptions()
    ) async throws -> MQTTMessages {
        preconditionFailure("unavailable")
    }

    @available(
        *,
        unavailable,
        message: "pass a closure: subscribe(to: filters) { for try await message in $0 { ... } }"
    )
    public func subscribe(
        to subscriptions: [Subscription],
        options: ReadingOptions = ReadingOptions()
    ) async throws -> MQTTMessages {
        preconditionFailure("unavailable")
    }

    /// Removes subscriptions that an earlier process left in the session, without waiting for the server.
    ///
    /// Subscriptions made by this client end when their closure returns. Use ``unsubscribeAndWait(from:)`` to learn the
    /// result.
    public func unsubscribe(from filters: [String]) {
        // An invalid filter cannot be in the session, and would fail the other filters in its packet.
        let valid = filters.filter { TopicFilter.isValid($0) }
        _ = self.mailbox.post(
            .call { shell in
                shell.session.subscriptions.end(valid)
                shell.session.onReadersChanged()
            }
        )
    }

    /// Removes subscriptions from the session, and waits until the server has confirmed it.
    ///
    /// A filter that is not subscribed to counts as removed. While the client is disconnected, this method waits for
    /// the next connection, and it repeats the request if a connection ends before the response. Cancelling the task
    /// ends the wait, but the subscriptions may still be removed.
    ///
    /// - Throws: ``MQTTError`` with the code `invalidRequest` if a filter is invalid or a `subscribe` closure is using
    ///   it, `refused` if the server refuses a filter, or `ended` if the task is cancelled or the client is stopped.
    ///   If an error stops the client, it throws that error. A refusal does not affect the other filters.
    public func unsubscribeAndWait(from filters: [String]) async throws(MQTTError) {
        try Self.validate(filters)
        guard !filters.isEmpty else { return }
        let caller = self.lastReader.add(1, ordering: .relaxed).newValue
        let result = await RequestReceipt.wait(self.mailbox) { shell, receipt in
            shell.unsubscribe(from: filters, caller: caller, receipt)
        }
        if case .failure = result { _ = self.mailbox.post(.call { $0.forgetUnsubscription(of: caller) }) }
        try result.get()
    }

    private static func validate(_ filters: [String]) throws(MQTTError) {
        for filter in filters where !TopicFilter.isValid(filter) {
            throw MQTTError(
                .invalidRequest,
                "\(filter.debugDescription) is not a valid topic filter",
                reason: .topicFilterInvalid
            )
        }
    }

    /// Waits until the server has granted the subscriptions.
    private func open(_ reader: Int, _ subscriptions: [Subscription], _ feed: MessageFeed) async throws(MQTTError) {
        let result = await RequestReceipt.wait(self.mailbox) { shell, receipt in
            shell.subscribe(reader, subscriptions, feed) { receipt.settle($0) }
        }
        if case .failure = result { _ = self.mailbox.post(.call { $0.unsubscribe(reader, keepsSubscription: false) }) }
        try result.get()
    }
}
