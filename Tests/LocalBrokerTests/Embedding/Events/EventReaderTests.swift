import NIOCore
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Reading events")
struct EventReaderTests {
    @Test("a slow event reader does not block the broker, but loses the oldest events and is told how many")
    func slow() async throws {
        try await TestBroker.run { broker in
            let events = broker.broker.events(.connected, buffer: FeedBuffer(count: 2))
            for number in 0..<5 { _ = try await broker.connect("c\(number)") }
            let lines = EventLines(events)
            try await lines.expect("missed: 3", "connected: c3", "connected: c4")
        }
    }

    @Test("each event reader gets exactly the kinds of events that it requested")
    func kinds() async throws {
        try await TestBroker.run { broker in
            let coming = EventLines(broker.broker.events(.connected))
            let ending = EventLines(broker.broker.events(.sessionEnded))
            try await broker.connect("c").disconnect()
            try await coming.expect("connected: c")
            try await ending.expect("session ended: c, connection closed")
        }
    }

    @Test("when the broker stops, an event reader gets the buffered events and then its sequence ends")
    func end() async throws {
        let broker = try await Broker.start(configuration: .test())
        let events = broker.events()
        let test = TestBroker(broker: broker, address: try #require(broker.addresses.first))
        _ = try await test.connect("c", isPersistent: true)
        await broker.stop()
        // Buffered events can still be read after the broker has stopped.
        let lines = EventLines(events)
        #expect(try await eventually { lines.hasEnded })
        try await lines.expect("connected: c", "disconnected: c, \(ConnectionEnding.ended(.serverShuttingDown))")
        let late = EventLines(broker.events())
        #expect(try await eventually { late.hasEnded })
        #expect(late.events.isEmpty)
    }

    @Test("a cancelled task stops reading broker events, whether or not it is waiting for one")
    func cancelled() async throws {
        try await TestBroker.run { broker in
            let events = broker.broker.events(.connected)
            let waiting = Task { () -> Int in
                var count = 0
                for await _ in events { count += 1 }
                return count
            }
            _ = try await broker.connect("a")
            waiting.cancel()
            #expect(await waiting.value <= 1)
            _ = try await broker.connect("b")
            let cancelled = Task { () -> Int in
                withUnsafeCurrentTask { $0?.cancel() }
                var count = 0
                for await _ in events { count += 1 }
                return count
            }
            #expect(await cancelled.value == 0)
        }
    }

    @Test("the broker creates events of a kind only while a reader holds an event sequence for that kind")
    func unread() async throws {
        try await TestBroker.run { broker in
            let readers = broker.broker.shared.events
            #expect(!readers.want(.clients))
            var events: BrokerEvents? = broker.broker.events([.connected, .dropped])
            var iterator = events?.makeAsyncIterator()
            #expect(readers.want(.clients) && readers.want(.dropped) && !readers.want(.disconnected))
            events = nil
            #expect(readers.want(.connected))
            _ = try await broker.connect("a")
            #expect(await iterator?.next()?.description == "connected: a")
            iterator = nil
            #expect(!readers.want([.connected, .dropped]))
        }
    }

    @Test("several tasks that wait on one event feed each get a different event")
    func tasks() async throws {
        let feed = EventFeed(.retained, FeedBuffer())
        let topics = await withTaskGroup(of: String.self) { group in
            for _ in 0..<10 { group.addTask { await feed.next()?.description ?? "" } }
            for number in 0..<10 { feed.add([.retained("\(number)"), .sessionEnded("c", .expired)]) }
            return await group.reduce(into: Set<String>()) { $0.insert($1) }
        }
        #expect(topics == Set((0..<10).map { "retained: \($0)" }))
    }
}
