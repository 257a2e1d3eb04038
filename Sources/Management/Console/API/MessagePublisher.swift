import Dunlin
import LocalBroker
import NIOCore
import Protocol
import Support
import Synchronization

/// Serves `POST message`. It has its own concurrency limit, so that messages that wait for a disk or peer do not block queries.
final class MessagePublisher: Sendable {
    private struct Receipt: Encodable {
        var topic: String
        var bytes: Int
        var qos: UInt8
        var retain: Bool
    }

    private let pendingMax: Int
    private let timeout: Duration
    /// Unconfirmed messages, including those whose request has timed out.
    private let pending: Mutex<Int> = Mutex(0)

    /// - Parameter timeout: must be shorter than the time for which a connection waits for its response.
    init(pendingMax: Int = 64, timeout: Duration = .seconds(20)) {
        self.pendingMax = pendingMax
        self.timeout = timeout
    }

    /// - Parameter audit: logs the action. It is also called for failed attempts, which may have reached subscribers.
    func respond(
        to request: ConsoleRequest,
        by principal: ConsolePrincipal,
        _ node: ClusterNode,
        audit: (String) -> Void
    ) async throws(ConsoleProblem) -> ConsoleResponse {
        let broker: Broker = node.broker
        // No ACL applies to this request, so anonymous console access must not become a way to bypass the broker's
        // ACLs.
        guard principal.name != nil || broker.isOpenToLocalUsers else {
            throw ConsoleProblem(.loginNeeded, "Log in or send a token to publish: this node restricts MQTT access.")
        }
        let message: Message = try Self.message(from: request.body)
        guard principal.mayPublish(to: message.topic) else {
            throw ConsoleProblem(.notAllowed, "This token's 'publish' permission does not cover the topic.")
        }
        // Until the node serves clients, it may not know the subscriptions of its peers.
        guard node.isServing else { throw ConsoleProblem(.starting, "Try again in a moment, or use another node.") }
        guard !message.retain || broker.allowsRetained else {
            throw ConsoleProblem(.notPossible, "Retained messages are disabled on this node by --no-retain.")
        }
        let bytes: Int = message.payload.readableBytes
        let qos: UInt8 = message.qos.rawValue
        let line: String =
            "POST message topic=\(message.topic.logged) bytes=\(bytes) qos=\(qos) retain=\(message.retain)"
        let problem: ConsoleProblem? = await self.confirm { () async throws(BrokerRefusal) in
            try await broker.publish(message, as: "$http")
        }
        audit(line + (problem.map { " error=\($0.kind.rawValue)" } ?? ""))
        if let problem { throw problem }
        return ConsoleResponse(json: Receipt(topic: message.topic, bytes: bytes, qos: qos, retain: message.retain))
    }

    static func message(from body: [UInt8]) throws(ConsoleProblem) -> Message {
        let fields: RequestFields = try RequestFields(
            body,
            allowing: ["topic", "payload", "encoding", "qos", "retain"]
        )
        guard let topic: String = try fields.text("topic"), let text: String = try fields.text("payload") else {
            throw ConsoleProblem(.badRequest, "'topic' and 'payload' are required. The payload may be an empty string.")
        }
        guard topic.utf8.first != UInt8(ascii: "$") else {
            throw ConsoleProblem(.badRequest, "'topic' must not start with $: those topics are reserved.")
        }
        let level: Int = try fields.integer("qos") ?? 1
        guard let qos: QoS = UInt8(exactly: level).flatMap({ QoS(rawValue: $0) }) else {
            throw ConsoleProblem(.badRequest, "'qos' must be 0, 1 or 2.")
        }
        let retain: Bool = try fields.flag("retain") ?? false
        switch try fields.text("encoding") ?? "utf8" {
        case "utf8": return Message(topic, text, qos: qos, retain: retain)
        case "base64":
            // Foundation's decoder accepts some malformed padding.
            guard let bytes: [UInt8] = Base64.decode(text), Base64.encode(bytes) == text else {
                throw ConsoleProblem(.badRequest, "'payload' must be base64 with padding and without line breaks.")
            }
            return Message(topic, ByteBuffer(bytes: bytes), qos: qos, retain: retain)
        default: throw ConsoleProblem(.badRequest, "'encoding' must be utf8 or base64.")
        }
    }

    /// Runs `publish` and waits for it until the timeout. `publish` cannot be cancelled, so it continues after a
    /// timeout.
    ///
    /// - Returns: nil if the message was confirmed.
    func confirm(_ publish: @escaping @Sendable () async throws(BrokerRefusal) -> Void) async -> ConsoleProblem? {
        let isFree: Bool = self.pending.withLock { count in
            guard count < self.pendingMax else { return false }
            count += 1
            return true
        }
        guard isFree else {
            return ConsoleProblem(.tooMany, "\(self.pendingMax) messages await confirmation. Try again in a second.")
        }
        let (outcomes, continuation) = AsyncStream<ConsoleProblem?>.makeStream()
        let timer: Task<Void, Never> = Task {
            // The request's deadline. Cancellation means that the outcome is already in the stream.
            try? await Task.sleep(for: self.timeout)
            continuation.finish()
        }
        Task {
            var problem: ConsoleProblem?
            do throws(BrokerRefusal) {
                try await publish()
            } catch {
                problem = Self.problem(for: error)
            }
            self.pending.withLock { $0 -= 1 }
            continuation.yield(problem)
            timer.cancel()
        }
        for await outcome in outcomes { return outcome }
        return ConsoleProblem(
            .nodeUnresponsive,
            "Storage or another node did not confirm the message in time. It may still be delivered, so a retry can duplicate it."
        )
    }

    private static func problem(for refusal: BrokerRefusal) -> ConsoleProblem {
        if refusal.reason == .serverShuttingDown {
            return ConsoleProblem(.notPossible, "The node is shutting down. Publish to another node.")
        }
        let kind: ConsoleProblem.Kind =
            switch refusal.reason {
            case .topicNameInvalid: .badRequest
            case .packetTooLarge: .bodyTooLarge
            default: .notPossible
            }
        // The advice after the semicolon names Swift properties, which mean nothing to an HTTP caller.
        let hasAdvice: Bool = refusal.text.split(separator: ";").last?.contains("raise maximum") == true
        let end: String.Index = (hasAdvice ? refusal.text.lastIndex(of: ";") : nil) ?? refusal.text.endIndex
        let advice: String = hasAdvice ? " '\(ProgramName.current) config' lists the node's limits." : ""
        return ConsoleProblem(kind, "The message was refused: \(refusal.text[..<end]).\(advice)")
    }
}
