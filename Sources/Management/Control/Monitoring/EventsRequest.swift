package import LocalBroker

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Requests a node's recent events, such as connections, refusals, dropped messages and lost nodes.
package struct EventsRequest: ControlRequest {
    package static let command = "events"
    package static let limitMax = 1000

    package struct Item: Codable, Equatable, Sendable {
        package var time: String
        /// The kind of event, such as `connected`. docs/reference/http-api.md lists the kinds.
        package var kind: String
        package var client: String?
        package var text: String
    }

    /// A recorded event. Its text is formatted on request, because most events are never read.
    package struct Recorded: Sendable {
        package enum Content: Sendable {
            /// Client changes are frequent, so they are stored as plain values instead of closures.
            case change(ClientChange)
            case other(kind: String, text: @Sendable () -> String)
        }

        let time = Date()
        let client: String?
        let content: Content

        var item: Item {
            let (kind, text) =
                switch self.content {
                case .change(let change): (change.kind, change.text(for: self.client ?? ""))
                case .other(let kind, let text): (kind, text())
                }
            return Item(time: TimeText.of(self.time), kind: kind, client: self.client, text: text)
        }
    }

    /// Selects the events of this client.
    package var client: String?
    package var limit: Int?
    /// The `next` value of the previous response; nil for the latest events.
    package var after: UInt64?

    package init(client: String? = nil, limit: Int? = nil, after: UInt64? = nil) {
        self.client = client
        self.limit = limit
        self.after = after
    }

    package struct Response: Codable, Equatable, Sendable {
        /// The oldest first.
        package var items: [Item]
        package var next: UInt64
    }

    package func respond(from events: RecentEntries<Recorded>) -> Response {
        let limit = min(max(1, self.limit ?? Self.limitMax), Self.limitMax)
        let (found, next) = events.read(after: self.after, limit: limit) { event in
            self.client.map { event.client == $0 } ?? true
        }
        return Response(items: found.map(\.entry.item), next: next)
    }
}

extension RecentEntries<EventsRequest.Recorded> {
    /// Records an event. This method is declared in this module, so that the compiler specializes `add` for this entry
    /// type.
    package func note(_ content: EventsRequest.Recorded.Content, of client: String?) {
        // The approximate size of an event apart from its strings.
        let bytes = 200 + (client?.utf8.count ?? 0)
        self.add(EventsRequest.Recorded(client: client, content: content), bytes: bytes)
    }
}

extension ClientChange {
    fileprivate var kind: String {
        switch self {
        case .connected: "connected"
        case .disconnected: "disconnected"
        case .sessionEnded: "session-ended"
        case .subscriptionRefused: "subscription-refused"
        case .dropped: "dropped"
        }
    }
}

/// Requests a node's recent log lines.
package struct LogRequest: ControlRequest {
    package static let command = "log"
    package static let limitMax = 1000

    package struct Item: Codable, Equatable, Sendable {
        /// The log line, which begins with its time.
        package var line: String
    }

    /// Selects the lines that contain this text.
    package var search: String?
    package var limit: Int?
    /// The `next` value of the previous response; nil for the latest lines.
    package var after: UInt64?

    package init(search: String? = nil, limit: Int? = nil, after: UInt64? = nil) {
        self.search = search
        self.limit = limit
        self.after = after
    }

    package struct Response: Codable, Equatable, Sendable {
        /// The oldest first.
        package var items: [Item]
        package var next: UInt64
    }

    package func respond(from lines: RecentEntries<String>) -> Response {
        let limit = min(max(1, self.limit ?? Self.limitMax), Self.limitMax)
        let (found, next) = lines.read(after: self.after, limit: limit) { line in
            self.search.map { !$0.isEmpty && line.contains($0) } ?? true
        }
        return Response(items: found.map { Item(line: $0.entry) }, next: next)
    }
}
