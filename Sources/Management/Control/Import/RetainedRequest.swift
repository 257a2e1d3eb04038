package import LocalBroker
import Logging
import NIOCore
import Protocol
import Support

/// Lists, exports or deletes one page of retained messages. Every node has all of them.
package struct RetainedRequest: ControlRequest {
    package static let command: String = "retained"
    private static let pageCount: Int = 5_000
    private static let pageBytes: Int = 1 << 20

    package enum Action: String, Codable, Sendable {
        case list, export, delete
    }

    package struct Summary: Codable, Equatable, Sendable {
        package var topic: String
        package var published: String
        package var qos: UInt8
        /// The size of the payload.
        package var bytes: Int
    }

    package struct Response: Codable, Sendable {
        package var summaries: [Summary] = []
        package var records: [RetainedRecord] = []
        package var deleted: Int = 0
        /// Nil after the last page.
        package var next: String?
    }

    var filter: String
    var action: Action
    package var after: String?

    package init(filter: String, action: Action) {
        self.filter = filter
        self.action = action
    }

    package func respond(by broker: Broker) async throws -> Response {
        guard TopicFilter.isValid(self.filter, shared: false) else {
            throw ControlFailure("'\(self.filter.logged)' is not a topic filter such as plant/#")
        }
        let (items, next) = await broker.retainedPage(
            matching: self.filter,
            from: self.after.flatMap(Base64.decodeForURLs).map { RetainedCursor(key: $0) } ?? .start,
            limit: Self.pageCount,
            bytesMax: Self.pageBytes
        )
        var response = Response(next: next.map { Base64.encodeForURLs($0.key) })
        switch self.action {
        case .list:
            response.summaries = items.map {
                Summary(
                    topic: $0.message.topic,
                    published: TimeText.of(milliseconds: $0.time),
                    qos: $0.message.qos.rawValue,
                    bytes: $0.message.payload.readableBytes
                )
            }
        case .export: response.records = items.map { RetainedRecord($0, now: TimeText.now) }
        case .delete:
            guard !items.isEmpty else { break }
            do throws(BrokerRefusal) {
                try await broker.publish(
                    contentsOf: items.map { Message($0.message.topic, "", qos: .atLeastOnce, retain: true) }
                )
            } catch {
                throw ControlFailure(error.text)
            }
            response.deleted = items.count
            broker.logger.notice(
                "retained messages deleted by an operator",
                metadata: ["filter": "\(self.filter.logged)", "messages": "\(items.count)"]
            )
        }
        return response
    }
}
