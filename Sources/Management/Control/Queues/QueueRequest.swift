import LocalBroker
import NIOCore
import Protocol
import Support

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Lists or purges the queue of a client, bridge or share group, on whichever nodes hold it.
///
/// A request works for a few seconds at most. The caller repeats it with `after` set to the response's `next`.
package struct QueueRequest: ControlRequest {
    package static let command: String = "queue"
    package static let limits: ClosedRange<Int> = 1...500
    package static let limitDefault: Int = 20
    package static let ages: ClosedRange<Int> = 1...Int(Int32.max)

    package struct Item: Codable, Equatable, Sendable {
        package var node: String
        package var client: String
        /// `queued` or `in_flight`.
        package var state: String
        package var qos: UInt8
        package var retain: Bool
        package var ageSeconds: Int?
        /// The topic. Like the payload, it is unknown for a message in flight to a clean session.
        package var topic: String?
        /// The first 256 bytes of the payload if they are text. Otherwise they are in `payloadBase64`.
        package var payload: String?
        package var payloadBase64: String?
        package var payloadSize: Int?

        package enum CodingKeys: String, CodingKey {
            case node, client, state, qos, retain, topic, payload
            case ageSeconds = "age_seconds"
            case payloadBase64 = "payload_base64"
            case payloadSize = "payload_size"
        }
    }

    package struct Response: Codable, Equatable, Sendable {
        package var queue: String
        /// The number of queued and in-flight messages before any were deleted. It is set only in the first response.
        package var count: Int?
        package var items: [Item] = []
        package var deleted: Int = 0
        /// Matching messages that were not deleted, because their client is receiving them.
        package var kept: Int = 0
        package var next: String?
        /// The nodes that did not respond, and may hold more messages.
        package var nodes: [UnavailableNode] = []

        /// Merges the response to a follow-up request into this response.
        package mutating func append(_ other: Response) {
            self.items += other.items
            self.deleted += other.deleted
            self.kept += other.kept
            self.next = other.next
        }
    }

    /// The content of `after` and `next`.
    struct Cursor: Codable, Sendable {
        /// The nodes that are still to be visited.
        var nodes: [String]
        /// The position within the first node's part of the queue.
        var place: LocalQueueRequest.Place?
    }

    package var queue: String
    package var purges: Bool
    package var topic: String?
    package var olderThanSeconds: Int?
    package var limit: Int = Self.limitDefault
    package var after: String?

    package init(queue: String, purges: Bool, topic: String?, olderThanSeconds: Int?) {
        self.queue = queue
        self.purges = purges
        self.topic = topic
        self.olderThanSeconds = olderThanSeconds
    }

    package func respond(on status: StatusCollector) async throws -> Response {
        try self.validate()
        var response = Response(queue: self.queue)
        var cursor: Cursor = try await self.cursor(on: status, &response)
        let deadline: NIODeadline = .now() + LocalQueueRequest.workTime
        while let node: String = cursor.nodes.first, response.items.count < self.limit, .now() < deadline {
            var request = LocalQueueRequest(request: self, place: cursor.place)
            request.request.limit -= response.items.count
            let part: LocalQueueRequest.Response =
                node == status.identity.name
                ? try await request.respond(on: status) : try await status.send(request, ofPeer: node)
            response.append(part.result)
            cursor.place = part.next
            if part.next == nil { cursor.nodes.removeFirst() }
        }
        response.next = cursor.nodes.isEmpty ? nil : Base64.encodeForURLs(Array(try JSONEncoder().encode(cursor)))
        return response
    }

    func validate() throws(ControlFailure) {
        guard Self.limits.contains(self.limit), Self.ages.contains(self.olderThanSeconds ?? 1) else {
            throw ControlFailure("the limit or the age is out of range")
        }
        guard TopicFilter.isValid(self.topic ?? "#", shared: false) else {
            throw ControlFailure("'\((self.topic ?? "").logged)' is not a topic filter such as plant/#")
        }
    }

    /// Decodes `after`, or finds the nodes that hold the queue.
    private func cursor(on status: StatusCollector, _ response: inout Response) async throws -> Cursor {
        if let after: String = self.after {
            guard let bytes: [UInt8] = Base64.decodeForURLs(after),
                let cursor: Cursor = try? JSONDecoder().decode(Cursor.self, from: Data(bytes))
            else { throw ControlFailure("'after' must be the 'next' value of the previous response") }
            return cursor
        }
        let request = QueueSizeRequest(queue: self.queue)
        async let own: QueueSizeRequest.Response = request.respond(by: status.broker)
        let (peers, missing) = await status.queryPeers(request, within: .seconds(3))
        let holders: [(node: String, body: QueueSizeRequest.Response)] = (peers + [(status.identity.name, await own)])
            .filter { $0.body.count != nil }
        guard !holders.isEmpty else {
            let what: String = QueueScan.isGroup(self.queue) ? "share group" : "session for"
            let advice: [String] = missing.map(\.explanation)
            throw ControlFailure(
                "there is no \(what) '\(self.queue.logged)'; "
                    + (advice.isEmpty
                        ? "give a client ID, $bridge/NAME or $share/GROUP" : advice.joined(separator: ", "))
            )
        }
        response.count = holders.reduce(0) { $0 &+ ($1.body.count ?? 0) }
        response.nodes = missing
        return Cursor(nodes: holders.map(\.node).sorted())
    }
}

extension QueueRequest.Response {
    package var rows: [[String]] {
        self.items.map { item in
            [
                item.ageSeconds.map { StatusText.duration(seconds: $0) } ?? "-",
                item.state == "queued" ? "queued" : "in flight", "\(item.qos)", item.payloadSize.map { "\($0)" } ?? "-",
            ] + (QueueScan.isGroup(self.queue) ? [item.client.logged] : []) + [item.topic?.escaped ?? "-"]
        }
    }

    package var heading: [String] {
        ["age", "state", "qos", "bytes"] + (QueueScan.isGroup(self.queue) ? ["member"] : []) + ["topic"]
    }

    package var warnings: String { self.nodes.map { "\($0.explanation), and may hold more messages.\n" }.joined() }
}
