import Testing

@testable import DunlinConsole
@testable import DunlinControl

@Suite("Live events from several nodes")
struct LiveReaderTests {
    private static func event(_ time: String, _ text: String) -> EventsRequest.Item {
        EventsRequest.Item(time: time, kind: "connected", client: text, text: text)
    }

    private static func reader(
        _ names: [String],
        _ events: [String: [EventsRequest.Item]]
    ) -> LiveReader<EventsRequest> {
        LiveReader(
            names: names,
            request: { EventsRequest(after: $0) },
            send: { request, name throws(ConsoleProblem) in
                guard let all = events[name] else {
                    throw ConsoleProblem(UnavailableNode(name: name, reason: .unresponsive))
                }
                let next = UInt64(all.count)
                return EventsRequest.Response(items: Array(all.dropFirst(Int(request.after ?? 0))), next: next)
            }
        )
    }

    @Test("live events from several nodes are merged by time, and an unresponsive node's events arrive in a later read")
    func order() async throws {
        let events = [
            "a": [Self.event("1", "a1"), Self.event("3", "a3"), Self.event("3", "a3 too")],
            "b": [Self.event("2", "b2"), Self.event("4", "b4")],
        ]
        let first = try await Self.reader(["a", "b", "c"], events).part(after: LiveCursor())
        #expect(first.items.map(\.body.text) == ["a1", "b2", "a3", "a3 too", "b4"])
        #expect(first.items.map(\.node) == ["a", "b", "a", "a", "b"])
        #expect(first.missing == [UnavailableNode(name: "c", reason: .unresponsive)])
        let later = events.merging(["c": [Self.event("1", "c1")]]) { $1 }
        let cursor = try #require(LiveCursor(first.cursor.text))
        let second = try await Self.reader(["a", "b", "c"], later).part(after: cursor)
        #expect(second.items.map(\.body.text) == ["c1"] && second.missing.isEmpty)
    }

    @Test("reading live events from a single node fails if that node does not respond")
    func alone() async {
        await #expect(throws: ConsoleProblem.self) {
            try await Self.reader(["c"], [:]).part(after: LiveCursor())
        }
    }

    @Test("an invalid string is not accepted as a cursor for live events")
    func cursors() {
        for wrong in ["", "a", "1", "e30x"] { #expect(LiveCursor(wrong) == nil, "\(wrong)") }
        #expect(LiveCursor(LiveCursor().text) == LiveCursor())
    }
}
