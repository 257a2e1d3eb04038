import NIOCore
public import Protocol
import Support
import Synchronization

/// The server's acknowledgement of a published message.
public struct PublishResult: Sendable, Hashable {
    /// The reason code: `success` or `noMatchingSubscribers`.
    public var reason: ReasonCode
    /// The properties of the acknowledgement. MQTT 5 only.
    public var properties: Properties
}

extension MQTTClient {
    /// Publishes a message.
    ///
    /// At QoS 0, this method returns once the message is queued. At QoS 1 and 2, it returns when the server
    /// acknowledges the message, even if that takes several connections. By default, it waits while the queue is full.
    ///
    /// Cancelling the task withdraws a message that has not been sent. A message in flight may still be delivered.
    ///
    /// - Throws: ``MQTTError`` if the message is invalid, is refused or expires, or if the client stops. At QoS 0, it
    ///   also throws while disconnected, unless ``OfflineQueue/keepsQoS0`` is set.
    @discardableResult
    public func publish(_ message: Message) async throws(MQTTError) -> PublishResult {
        let outgoing = try await self.prepare(message)
        guard message.qos != .atMostOnce else {
            try self.post(outgoing)
            return PublishResult(reason: .success, properties: Properties())
        }
        let receipt = PublishReceipt()
        let outcome = await withTaskCancellationHandler {
            await withCheckedContinuation { continuation in
                receipt.begin(continuation)
                let message = OutgoingMessage(message, deadline: outgoing.deadline, receipt: receipt)
                if !self.mailbox.post(.send(message)) { receipt.settle(.failed(.ended)) }
                // The cancellation handler may have run before the message was posted.
                if Task.isCancelled { _ = self.mailbox.post(.call { $0.takeBack(receipt) }) }
            }
        } onCancel: {
            _ = self.mailbox.post(.call { $0.takeBack(receipt) })
        }
        return try Self.result(outcome, message.topic)
    }

    /// Adds a message to the outgoing queue without waiting for the server.
    ///
    /// If the queue has a directory, this method returns once the message is on disk. The result of the delivery is not
    /// reported.
    ///
    /// - Throws: ``MQTTError`` if the message is invalid or cannot be queued.
    public func enqueue(_ message: Message) async throws(MQTTError) {
        let outgoing = try await self.prepare(message)
        try self.post(outgoing)
        guard self.configuration.queue.directory != nil else { return }
        let isStored = await withCheckedContinuation { continuation in
            let isPosted = self.mailbox.post(.call { $0.whenStored { continuation.resume(returning: $0) } })
            if !isPosted { continuation.resume(returning: false) }
        }
        guard isStored else { throw .ended }
    }

    /// Waits until all enqueued messages are acknowledged or the client ends.
    ///
    /// - Throws: `timeout` if no message is acknowledged for `responseTimeout`.
    package func drain() async throws {
        var smallest: Int = .max
        var deadline: NIODeadline = .distantFuture
        while NIODeadline.now() < deadline {
            let backlog: Int = await withCheckedContinuation { (continuation: CheckedContinuation<Int, Never>) in
                let isPosted: Bool = self.mailbox.post(
                    .call { shell in continuation.resume(returning: shell.queue.count + shell.session.inFlight.count) }
                )
                if !isPosted { continuation.resume(returning: 0) }
            }
            if backlog == 0 { return }
            if backlog < smallest {
                smallest = backlog
                deadline = NIODeadline.now() + self.configuration.responseTimeout.settingTime
            }
            // This runs once, before a command exits. Polling avoids a check for waiters on every acknowledgement.
            try await Task.sleep(for: .milliseconds(10))
        }
        throw MQTTError(.timeout, "the server has not acknowledged \(smallest) messages")
    }

    private func post(_ message: OutgoingMessage) throws(MQTTError) {
        if message.message.qos == .atMostOnce, !self.isConnected, !self.configuration.queue.keepsQoS0 {
            throw .notConnected
        }
        guard self.mailbox.post(.send(message)) else { throw .ended }
    }

    /// Publishes a sequence of messages in order, with as many in flight as the server allows.
    ///
    /// - Returns: The number of messages published.
    /// - Throws: The error of the first message that failed. Later messages may already have been sent.
    @discardableResult
    public func publish<Messages: AsyncSequence>(
        contentsOf messages: Messages
    ) async throws(MQTTError) -> Int where Messages.Element == Message, Messages.Failure == Never {
        let receipt = BulkReceipt()
        var count = 0
        for await message in messages {
            try await self.post(CollectionOfOne(message), receipt)
            count += 1
        }
        try await receipt.wait(for: count)
        return count
    }

    /// Publishes an array of messages in order, which is faster than publishing an asynchronous sequence.
    ///
    /// - Returns: The number of messages published.
    /// - Throws: The error of the first message that failed. Later messages may already have been sent.
    @discardableResult
    public func publish(contentsOf messages: [Message]) async throws(MQTTError) -> Int {
        let receipt = BulkReceipt()
        try await self.post(messages, receipt)
        try await receipt.wait(for: messages.count)
        return messages.count
    }

    /// Publishes batches of messages as they become available.
    @discardableResult
    package func publish<Parts: AsyncSequence>(
        parts: Parts
    ) async throws(MQTTError) -> Int where Parts.Element == [Message], Parts.Failure == Never {
        let receipt = BulkReceipt()
        var count = 0
        for await part in parts {
            try await self.post(part, receipt)
            count += part.count
        }
        try await receipt.wait(for: count)
        return count
    }

    /// Hands messages to the event loop, as many at a time as there is room for.
    private func post(_ messages: some Collection<Message>, _ receipt: BulkReceipt) async throws(MQTTError) {
        var outgoing: [OutgoingMessage] = []
        outgoing.reserveCapacity(min(messages.count, Self.partCount))
        for message in messages {
            if outgoing.isEmpty {
                if let error = receipt.error { throw error }
                try await self.waitForRoom()
            }
            outgoing.append(try Self.prepare(message, receipt))
            guard outgoing.count == Self.partCount else { continue }
            guard self.mailbox.post(outgoing) else { throw .ended }
            outgoing.removeAll(keepingCapacity: true)
        }
        guard outgoing.isEmpty || self.mailbox.post(outgoing) else { throw .ended }
    }

    private static let partCount = 256

    /// Checks a message, and waits until there is room for it.
    private func prepare(_ message: Message) async throws(MQTTError) -> OutgoingMessage {
        let outgoing = try Self.prepare(message, nil)
        try await self.waitForRoom()
        return outgoing
    }

    private static func prepare(
        _ message: Message,
        _ receipt: (any DeliveryReceipt)?
    ) throws(MQTTError) -> OutgoingMessage {
        var topic = message.topic
        guard topic.withUTF8({ TopicName.isValid(UnsafeRawBufferPointer($0)) }) else {
            throw MQTTError(
                .invalidRequest,
                "\(message.topic.debugDescription) is not a valid topic name",
                reason: .topicNameInvalid
            )
        }
        let interval = message.hasProperties ? message.properties.messageExpiryInterval : nil
        return OutgoingMessage(message, deadline: interval.map { .now() + .seconds(Int64($0)) }, receipt: receipt)
    }

    private func waitForRoom() async throws(MQTTError) {
        while !self.mailbox.hasRoom {
            guard self.configuration.queue.whenFull == .wait else {
                throw MQTTError(.queueFull, "the outgoing message queue is full")
            }
            if Task.isCancelled { throw .cancelled }
            await self.mailbox.waitForRoom()
        }
    }

    private static func result(_ outcome: DeliveryOutcome, _ topic: String) throws(MQTTError) -> PublishResult {
        switch outcome {
        case .delivered(let reason, let properties):
            return PublishResult(reason: reason, properties: properties ?? Properties())
        case .refused(let reason, let properties):
            throw .refused("the message for \(topic)", reason, properties.reasonString)
        case .failed(let error): throw error
        }
    }
}

/// Lets one caller wait for one message.
private final class PublishReceipt: DeliveryReceipt {
    private let waiter = Mutex<CheckedContinuation<DeliveryOutcome, Never>?>(nil)

    func begin(_ continuation: CheckedContinuation<DeliveryOutcome, Never>) {
        self.waiter.withLock { $0 = continuation }
    }

    func settle(_ outcome: DeliveryOutcome) {
        self.waiter.withLock { $0.take() }?.resume(returning: outcome)
    }
}

/// Counts the deliveries of many messages, and records the first failure.
private final class BulkReceipt: DeliveryReceipt {
    private struct State {
        var delivered = 0
        var error: MQTTError?
        var waiter: CheckedContinuation<Void, Never>?
        var count = Int.max

        mutating func takeWaiter() -> CheckedContinuation<Void, Never>? {
            self.error != nil || self.delivered >= self.count ? self.waiter.take() : nil
        }
    }

    private let state = Mutex(State())

    var error: MQTTError? { self.state.withLock { $0.error } }

    func settle(_ outcome: DeliveryOutcome) {
        let waiter = self.state.withLock { state in
            switch outcome {
            case .delivered: state.delivered += 1
            case .refused(let reason, let properties):
                state.error = state.error ?? .refused("a message", reason, properties.reasonString)
            case .failed(let error): state.error = state.error ?? error
            }
            return state.takeWaiter()
        }
        waiter?.resume()
    }

    /// Waits until `count` messages are delivered, or one has failed.
    func wait(for count: Int) async throws(MQTTError) {
        await withTaskCancellationHandler {
            await withCheckedContinuation { continuation in
                let waiter = self.state.withLock { state in
                    state.count = count
                    state.waiter = continuation
                    return Task.isCancelled ? state.waiter.take() : state.takeWaiter()
                }
                waiter?.resume()
            }
        } onCancel: {
            self.state.withLock { $0.waiter.take() }?.resume()
        }
        if let error { throw error }
        if Task.isCancelled { throw .cancelled }
    }
}
