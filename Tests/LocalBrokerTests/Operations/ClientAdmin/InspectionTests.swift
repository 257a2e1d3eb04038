import NIOCore
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Inspecting clients")
struct InspectionTests {
    @Test("a client's details include its will, its subscriptions and its queue")
    func details() async throws {
        try await TestBroker.run { broker in
            let will = Will(topic: "gone", payload: [], qos: .atMostOnce)
            let client = try await broker.connect("c", isPersistent: true, will: will)
            try await client.subscribe("b/#", .exactlyOnce)
            try await client.subscribe("a", .atMostOnce)
            let present = try #require(await broker.broker.details(of: "c"))
            #expect(present.client.id == "c" && present.traffic != nil && present.keepAliveSeconds != nil)
            #expect(present.willTopic == "gone")
            #expect(present.subscriptions.map(\.filter) == ["a", "b/#"] && present.subscriptionCount == 2)
            #expect(present.subscriptions.map(\.maximumQoS) == [.atMostOnce, .exactlyOnce])
            try await client.disconnect()
            try await broker.broker.publish(Message("b/1", "x", qos: .atLeastOnce))
            #expect(try await eventually { await broker.broker.details(of: "c")?.client.queuedMessages == 1 })
            let offline = try #require(await broker.broker.details(of: "c"))
            #expect(offline.traffic == nil && offline.keepAliveSeconds == nil && offline.queuedBytes > 0)
            #expect(await broker.broker.details(of: "nobody") == nil)
        }
    }

    @Test(
        "looking up a topic's receivers lists each subscribed client with its matching filters, including shared ones"
    )
    func receivers() async throws {
        try await TestBroker.run { broker in
            for (id, filters) in [("a", ["p/+", "p/1"]), ("b", ["q"]), ("c", ["$share/g/p/#"])] {
                let client = try await broker.connect(id, isPersistent: true)
                for filter in filters { try await client.subscribe(filter) }
            }
            let found = await broker.broker.receivers(of: "p/1")
            #expect(found.clients.map(\.client.id) == ["a", "c"] && !found.hasMore)
            #expect(found.clients.map(\.filters) == [["p/+", "p/1"], ["$share/g/p/#"]])
            #expect(await broker.broker.receivers(of: "p/#").clients.isEmpty)
        }
    }

    @Test("looking up a filter's subscribers lists only the clients that subscribed to exactly that filter")
    func subscribers() async throws {
        try await TestBroker.run { broker in
            let all = [("a", ["p/+", "p/#"]), ("b", ["p/#", "#"]), ("c", ["$share/g/p/#"]), ("d", ["+/+"])]
            for (id, filters) in all {
                let client = try await broker.connect(id, isPersistent: true)
                for filter in filters { try await client.subscribe(filter) }
            }
            for (filter, holders) in [("p/#", ["a", "b"]), ("p/+", ["a"]), ("$share/g/p/#", ["c"]), ("p/1", [])] {
                let found = await broker.broker.subscribers(to: filter)
                #expect(found.clients.map(\.client.id) == holders && !found.hasMore)
                #expect(found.clients.allSatisfy { $0.filters == [filter] })
            }
        }
    }

    @Test("the list of busiest clients is sorted by traffic, highest first")
    func busiest() async throws {
        try await TestBroker.run { broker in
            _ = try await broker.connect("silent")
            let quiet = try await broker.connect("quiet")
            let loud = try await broker.connect("loud")
            for _ in 0..<20 { try await loud.publish("t", String(repeating: "x", count: 1000), .atLeastOnce) }
            try await quiet.publish("t", String(repeating: "x", count: 600), .atLeastOnce)
            // Rates are averaged over the age of a connection. A start in the future gives all of them the same age.
            let future = BrokerShared.wallClock() + 86_400_000
            for shard in broker.broker.shards {
                try await shard.eventLoop.submit {
                    for session in shard.value.sessions.slots { session?.since = future }
                }.get()
            }
            let query = ClientQuery(countMax: 2)
            let first = try await broker.broker.busiest(.received, query)
            #expect(first.map(\.client.id) == ["loud", "quiet"])
            let traffic = try #require(first[0].traffic)
            #expect(traffic.receivedBytes > traffic.receivedMessages * 1000 && traffic.receivedMessages > 0)
            #expect(try await broker.broker.busiest(.queued, ClientQuery(countMax: 9)).count == 3)
        }
    }

    @Test("a client's traffic rates are averaged since the previous query, and recomputed at most once a second")
    func rates() {
        let begin = NIODeadline.uptimeNanoseconds(1_000_000_000)
        var meter = TrafficMeter()
        meter.onRead(bytes: 1000, messages: 10)
        let first = meter.traffic(sentBytes: 500, since: begin, now: begin + .seconds(10))
        #expect(first.receivedBytes == 100 && first.receivedMessages == 1 && first.sentBytes == 50)
        meter.onRead(bytes: 1000, messages: 10)
        meter.droppedMessages = 4
        let soon = meter.traffic(sentBytes: 900, since: begin, now: begin + .milliseconds(10_500))
        #expect(soon.receivedBytes == 100 && soon.droppedMessages == 4)
        let later = meter.traffic(sentBytes: 900, since: begin, now: begin + .seconds(12))
        #expect(later.receivedBytes == 500 && later.receivedMessages == 5 && later.sentBytes == 200)
    }

    @Test("a temporarily banned client is refused as banned until the ban ends")
    func temporaryBan() async throws {
        try await TestBroker.run { broker in
            await broker.broker.banTemporarily("c", forSeconds: 100)
            let client = try await broker.client(.v5)
            try await client.send(.connect(.test("c")))
            guard case .connAck(let response)? = try await client.next() else { throw TestClient.Failure.closed }
            #expect(response.reason == .banned)
            _ = try await broker.connect("d")
            await broker.broker.banTemporarily("c", forSeconds: 0)
            _ = try await broker.connect("c")
        }
    }

    @Test("a temporary ban that is restored from storage lasts only for its remaining time")
    func temporaryBanRestored() {
        let now = NIODeadline.uptimeNanoseconds(1_000_000_000)
        let (current, expired) = (ClientID(text: "\u{e9}"), ClientID(text: "e\u{301}"))
        let rows = [
            StoredTemporaryBan(client: current, endMilliseconds: 7000),
            StoredTemporaryBan(client: expired, endMilliseconds: 10),
        ]
        #expect(rows.compactMap { StoredTemporaryBan($0.setting) } == rows)
        var clients = TemporaryBans(rows, milliseconds: 5000, now: now)
        #expect(clients.contains(current, now: now + .seconds(1)) && !clients.contains(current, now: now + .seconds(2)))
        #expect(!clients.contains(expired, now: now))
        let released = clients.ban(current, until: now, now: now)
        #expect(Set(released) == [current, expired])
    }

    @Test(
        "when the number of temporary bans exceeds the limit, the ban that would end first is dropped",
        .enabled(if: TestEnvironment.isFull)
    )
    func temporaryBanBounds() {
        let now = NIODeadline.uptimeNanoseconds(1_000_000_000)
        var clients = TemporaryBans()
        for number in 0...TemporaryBans.countMax {
            clients.ban(ClientID(text: "\(number)"), until: now + .seconds(Int64(number + 1)), now: now)
        }
        #expect(clients.count == TemporaryBans.countMax)
        #expect(!clients.contains(ClientID(text: "0"), now: now) && clients.contains(ClientID(text: "1"), now: now))
        #expect(!clients.contains(ClientID(text: "1"), now: now + .seconds(2)))
    }
}
