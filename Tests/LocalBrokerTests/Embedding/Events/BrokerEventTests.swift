import Protocol
import Testing

@testable import LocalBroker

@Suite("Event values")
struct BrokerEventTests {
    private static let client = ClientInfo(clientID: "c\n")
    private static let message = Message("t/\u{1}", "x")

    private static let all: [(BrokerEvent, BrokerEvent.Kinds, String)] = [
        (.connected(client), .connected, "connected: c\\u{a}"),
        (
            .disconnected(client, .ended(.keepAliveTimeout)), .disconnected,
            "disconnected: c\\u{a}, by the broker, 0x8D keep alive timeout"
        ),
        (.refused(client, .banned), .refused, "refused: c\\u{a}, banned (0x8A)"),
        (.sessionEnded("c", .expired), .sessionEnded, "session ended: c, expired"),
        (.retained("t"), .retained, "retained: t"),
        (
            .subscribed("c", Subscription(filter: "f/#", maximumQoS: .atLeastOnce)), .subscribed,
            "subscribed: c to f/#, QoS 1"
        ),
        (.unsubscribed("c", from: "f/#"), .unsubscribed, "unsubscribed: c from f/#"),
        (.published(message, by: "c"), .published, "published: t/\\u{1} by c"),
        (.unrouted(message, by: "c"), .unrouted, "unrouted: t/\\u{1} by c"),
        (.acknowledged(message, by: "c"), .acknowledged, "acknowledged: t/\\u{1} by c"),
        (
            .dropped(DroppedMessages(clientID: "c", count: 3, cause: .queueFull)), .dropped,
            "dropped: 3 for c, queue full"
        ),
        (.missed(4), [], "missed: 4"),
    ]

    @Test("each broker event has its expected kind and one-line description")
    func kinds() {
        for (event, kind, line) in Self.all {
            #expect(event.kind == kind)
            #expect(event.description == line)
        }
    }

    @Test("each kind of broker event has its own bit in the set of event kinds")
    func distinct() {
        let kinds = Self.all.map { $0.1 }.filter { !$0.isEmpty }
        #expect(Set(kinds).count == kinds.count)
        #expect(kinds.allSatisfy { $0.rawValue.nonzeroBitCount == 1 })
    }
}
