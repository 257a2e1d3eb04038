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
        for subscription in subscriptions where !TopicFilter.isValid(subscription.filter) {
            throw MQTTError(
                .invalidRequest,
                "\(subscription.filter.debugDescription) is not a valid topic filter",
                reason: .topicFilterInvalid
            )
        }
        let feed = MessageFeed(options, self.mailbox)
        let reader = self.lastReader.add(1, ordering: .relaxed).newValue
        try await self.open(reader, subscriptions, feed)
        do {
            let result = try await body(MQTTMessages(feed: feed))
            feed.finishCurrent()
            _ = self.mailbox.post(.call { $0.unsubscribe(reader, keepsSubscription: options.keeps) })
            return result
        } catch {
            // Keep the subscription, so that the server can redeliver the message that caused the error.
            _ = self.mailbox.post(.call { $0.unsubscribe(reader, keepsSubscription: true) })
            throw error
        }
    }

    /// Removes subscriptions that an earlier process left in the session.
    ///
    /// Subscriptions made by this client end when their closure returns.
    public func unsubscribe(from filters: [String]) {
        _ = self.mailbox.post(
            .call { shell in
                shell.session.subscriptions.end(filters)
                shell.session.onReadersChanged()
            }
        )
    }

    /// Waits until the server has granted the subscriptions.
    private func open(_ reader: Int, _ subscriptions: [Subscription], _ feed: MessageFeed) async throws(MQTTError) {
        let receipt = SubscriptionReceipt()
        let result = await withTaskCancellationHandler {
            await withCheckedContinuation { continuation in
                receipt.begin(continuation)
                let isPosted = self.mailbox.post(
                    .call { shell in shell.subscribe(reader, subscriptions, feed) { receipt.settle($0) } }
                )
                if !isPosted { receipt.settle(.failure(.ended)) }
            }
        } onCancel: {
            receipt.settle(.failure(.cancelled))
        }
        if case .failure = result { _ = self.mailbox.post(.call { $0.unsubscribe(reader, keepsSubscription: false) }) }
        try result.get()
    }
}

/// Lets one caller wait for the SUBACK of its filters.
private final class SubscriptionReceipt: Sendable {
    private struct State {
        var waiter: CheckedContinuation<Result<Void, MQTTError>, Never>?
        /// Stored in case the result arrives before the caller waits.
        var result: Result<Void, MQTTError>?
    }

    private let state = Mutex(State())

    func begin(_ continuation: CheckedContinuation<Result<Void, MQTTError>, Never>) {
        let result = self.state.withLock { state in
            if state.result == nil { state.waiter = continuation }
            return state.result
        }
        if let result { continuation.resume(returning: result) }
    }

    func settle(_ result: Result<Void, MQTTError>) {
        let waiter = self.state.withLock { state in
            if state.result == nil { state.result = result }
            return state.waiter.take()
        }
        waiter?.resume(returning: result)
    }
}
