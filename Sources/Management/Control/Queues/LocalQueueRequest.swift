package import LocalBroker
import Logging
import NIOCore
import Protocol
import Support

/// Asks how many messages of a queue one node holds.
package struct QueueSizeRequest: ControlRequest {
    package static let command: String = "queue-size"

    package struct Response: Codable, Sendable {
        /// Nil if the node has no part of the queue.
        var count: Int?
    }

    var queue: String

    package func respond(by broker: Broker) async -> Response {
        guard QueueScan.isGroup(self.queue) else {
            return Response(count: await broker.details(of: self.queue)?.client.queuedMessages)
        }
        let groups: [GroupStatus] = await broker.groupStatus().filter { QueueScan.group(self.queue, includes: $0.key) }
            .map(\.value)
        return Response(count: groups.isEmpty ? nil : groups.reduce(0) { $0 + $1.queuedMessages + $1.inFlightMessages })
    }
}

/// One node's part of a `QueueRequest`.
package struct LocalQueueRequest: ControlRequest {
    package static let command: String = "local-queue"
    static let workTime: TimeAmount = .seconds(2)
    /// The number of attempts, 5 ms apart, to access a busy session.
    private static let attemptsMax: Int = 600

    struct Place: Codable, Sendable {
        var client: String
        var position: QueueScan.Position?
    }

    package struct Response: Codable, Sendable {
        var result: QueueRequest.Response
        /// The place at which to continue; nil at the end of this node's part of the queue.
        var next: Place?
    }

    package var request: QueueRequest
    var place: Place?

    package func respond(on status: StatusCollector) async throws -> Response {
        try self.request.validate()
        let deadline: NIODeadline = .now() + Self.workTime
        let now: UInt64 = TimeText.now
        var scan = QueueScan(
            queue: self.request.queue,
            topicFilter: self.request.topic,
            queuedBefore: self.request.olderThanSeconds.map { now - min(now, UInt64($0) * 1_000) },
            purges: self.request.purges,
            limit: self.request.limit
        )
        var clients: ArraySlice<String> = await status.broker.holders(ofQueue: scan.queue).drop {
            $0 < self.place?.client ?? ""
        }
        guard !clients.isEmpty || QueueScan.isGroup(scan.queue) else { throw Self.sessionHasLeft }
        scan.position = clients.first == self.place?.client ? self.place?.position : nil
        var result = QueueRequest.Response(queue: scan.queue)
        defer { self.log(deleted: result.deleted, status) }
        // Stop after the first step that lists any messages, to keep the response small.
        while let client: String = clients.first, result.items.isEmpty, .now() < deadline {
            let part: QueueScan.Part = try await Self.step(scan, client, status.broker)
            result.items = part.messages.map { QueueRequest.Item($0, of: client, on: status.identity.name, now: now) }
            result.deleted += part.deleted
            result.kept += part.kept
            scan.position = part.next
            if part.next == nil { clients.removeFirst() }
        }
        return Response(result: result, next: clients.first.map { Place(client: $0, position: scan.position) })
    }

    private static var sessionHasLeft: ControlFailure {
        ControlFailure("the session has ended or moved to another node; repeat the command")
    }

    private static func step(_ scan: QueueScan, _ client: String, _ broker: Broker) async throws -> QueueScan.Part {
        for _ in 0..<Self.attemptsMax {
            switch await broker.step(scan, client: client) {
            case .part(let part): return part
            case .missing where QueueScan.isGroup(scan.queue): return QueueScan.Part()
            case .missing: throw Self.sessionHasLeft
            // A busy queue is polled. The queue does not signal the end of a read or migration, because every delivery
            // would then have to check for waiters.
            case .busy: try await Task.sleep(for: .milliseconds(5))
            }
        }
        throw ControlFailure("the session of \(client.logged) is migrating or its disk is slow; repeat the command")
    }

    private func log(deleted count: Int, _ status: StatusCollector) {
        guard count > 0 else { return }
        var metadata: Logger.Metadata = ["queue": "\(self.request.queue.logged)", "messages": "\(count)"]
        metadata["topic"] = self.request.topic.map { "\($0.logged)" }
        metadata["olderThanSeconds"] = self.request.olderThanSeconds.map { "\($0)" }
        status.broker.logger.notice("queued messages deleted by an operator", metadata: metadata)
    }
}

extension QueueRequest.Item {
    fileprivate init(_ message: QueuedMessage, of client: String, on node: String, now: UInt64) {
        self.node = node
        self.client = client
        self.state = message.isInFlight ? "in_flight" : "queued"
        self.qos = message.qos.rawValue
        self.retain = message.retain
        self.ageSeconds = message.time.map { Int((now - min($0, now)) / 1_000) }
        self.topic = message.topic
        guard message.topic != nil else { return }
        self.payload = PayloadText.text(
            message.payloadStart,
            isTruncated: message.payloadSize > message.payloadStart.count
        )
        self.payloadBase64 = self.payload == nil ? Base64.encode(message.payloadStart) : nil
        self.payloadSize = message.payloadSize
    }
}
