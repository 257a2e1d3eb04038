import NIOCore
public import Protocol
import Synchronization

extension MQTTClient {
    /// Publishes a request and waits for its response. MQTT 5 only.
    ///
    /// The client sets the response topic and correlation data. All of its requests share one subscription.
    ///
    /// - Throws: ``MQTTError`` if publishing fails, the topic has no subscribers, or the response times out.
    public func request(_ message: Message, timeout: Duration = .seconds(10)) async throws(MQTTError) -> Message {
        let response = self.eventLoop.makePromise(of: Message.self)
        let deadline = self.eventLoop.scheduleTask(in: TimeAmount(timeout)) {
            response.fail(MQTTError(.timeout, "the request to \(message.topic) timed out"))
        }
        defer { deadline.cancel() }
        let number = self.requests.begin(response)
        defer { self.requests.end(number) }
        do {
            try await self.requests.open(on: self)
            var request = message
            request.properties.responseTopic = self.requests.topic
            request.properties.correlationData = withUnsafeBytes(of: number.bigEndian) { Array($0) }
            let published = try await self.publish(request)
            if published.reason == .noMatchingSubscribers {
                response.fail(MQTTError(.refused, "no subscribers for \(message.topic)", reason: published.reason))
            }
            return try await withTaskCancellationHandler {
                try await response.futureResult.get()
            } onCancel: {
                response.fail(MQTTError.cancelled)
            }
        } catch {
            // A promise must not be left without a result.
            response.fail(error)
            throw error as? MQTTError ?? .ended
        }
    }

    /// Responds to requests until the task is cancelled or the client stops. MQTT 5 only.
    ///
    /// If `body` throws, this method rethrows the error and leaves the request unacknowledged.
    public func respond(to subscription: Subscription, _ body: (Message) async throws -> Message) async throws {
        try await self.subscribe(to: subscription) { requests in
            for try await request in requests {
                guard let topic = request.properties.responseTopic else { continue }
                var response = try await body(request.message)
                response.topic = topic
                response.properties.correlationData = request.properties.correlationData
                try await self.publish(response)
            }
        }
    }
}

/// A client's pending requests, and the subscription for their responses. Thread-safe.
final class OpenRequests: Sendable {
    private struct State {
        var last: UInt64 = 0
        var responses: [UInt64: EventLoopPromise<Message>] = [:]
        /// Completes when the server has granted the subscription.
        var opened: EventLoopFuture<Void>?
    }

    let topic: String
    private let state = Mutex(State())

    init(clientID: String) {
        // The random suffix keeps the responses of different clients apart.
        let name = clientID.isEmpty ? "client" : String(clientID.filter { !"+#/".contains($0) })
        self.topic = "responses/\(name)/\(String(UInt64.random(in: .min ... .max), radix: 36))"
    }

    func begin(_ response: EventLoopPromise<Message>) -> UInt64 {
        self.state.withLock { state in
            state.last += 1
            state.responses[state.last] = response
            return state.last
        }
    }

    func end(_ number: UInt64) {
        self.state.withLock { $0.responses[number] = nil }
    }

    /// Subscribes to the response topic on first use.
    func open(on client: MQTTClient) async throws {
        let opening = client.eventLoop.makePromise(of: Void.self)
        let (opened, isFirst) = self.state.withLock { state in
            if let opened = state.opened { return (opened, false) }
            state.opened = opening.futureResult
            return (opening.futureResult, true)
        }
        if isFirst {
            // The task reads responses for as long as the client runs.
            Task { await self.read(client, opening) }
        } else {
            opening.succeed()
        }
        try await opened.get()
    }

    private func read(_ client: MQTTClient, _ opening: EventLoopPromise<Void>) async {
        do {
            let responses = Subscription(filter: self.topic, maximumQoS: .exactlyOnce)
            try await client.subscribe(to: responses) { responses in
                opening.succeed()
                for try await response in responses { self.onResponse(response.message) }
            }
            opening.fail(MQTTError.ended)
        } catch {
            opening.fail(error)
        }
        // The next request tries again.
        self.state.withLock { $0.opened = nil }
    }

    private func onResponse(_ response: Message) {
        guard let bytes = response.properties.correlationData, bytes.count == 8 else { return }
        let number = bytes.reduce(0 as UInt64) { $0 << 8 | UInt64($1) }
        self.state.withLock { $0.responses[number] }?.succeed(response)
    }
}
