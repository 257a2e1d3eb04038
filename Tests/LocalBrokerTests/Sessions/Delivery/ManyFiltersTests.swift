import DunlinClusterTypes
import NIOCore
import Protocol
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Clients with many filters")
struct ManyFiltersTests {
    private static let options: SubscriptionOptions = SubscriptionOptions(rawValue: 1)

    private func delivery(_ filter: [UInt8], identifier: Int) -> RetainedDelivery {
        RetainedDelivery(filter: filter, options: Self.options, subscriptionIdentifier: UInt32(identifier))
    }

    private func inputs(filters: [String], readsAll: Bool) -> PressuredSubscriptions.Inputs {
        let held = HeldSubscription(options: Self.options, identifier: 0)
        return PressuredSubscriptions.Inputs(
            subscriptions: filters.reduce(into: HeldSubscriptions()) { $0[FilterKey(Array($1.utf8))] = held },
            condition: .slow,
            isConnected: true,
            readsAll: readsAll
        )
    }

    @Test("pending retained deliveries keep their order while filters are added, repeated, finished and removed")
    func order() {
        var generator = SplitMix64(seed: 1)
        var deliveries = RetainedDeliveries()
        var model: [RetainedDelivery] = []
        for step in 0..<3_000 {
            let filter = [UInt8(generator.next() % 12)]
            switch generator.next() % 10 {
            case 0..<5:
                deliveries.append(self.delivery(filter, identifier: step))
                model.append(self.delivery(filter, identifier: step))
            case 5..<8:
                deliveries.advanceFirst(to: nil)
                model = Array(model.dropFirst())
            case 8 where !model.isEmpty:
                deliveries.swapFirst(with: step % model.count)
                model.swapAt(0, step % model.count)
            default:
                deliveries.remove(filter: filter)
                model.removeAll { $0.filter == filter }
            }
            let expected = model.first { $0.filter == filter }
            #expect(deliveries.map(\.subscriptionIdentifier) == model.map(\.subscriptionIdentifier))
            #expect(deliveries.count == model.count)
            #expect(deliveries.first?.subscriptionIdentifier == model.first?.subscriptionIdentifier)
            #expect(deliveries.first(for: filter)?.subscriptionIdentifier == expected?.subscriptionIdentifier)
        }
    }

    @Test(
        "finishing or removing 5,000 pending retained deliveries moves fewer than 5,000 list entries in total",
        arguments: [true, false]
    )
    func moves(isRemoved: Bool) {
        let filters = (0..<5_000).map { Array("tag\($0)".utf8) }
        var deliveries = RetainedDeliveries(filters.map { self.delivery($0, identifier: 0) })
        var moved = 0
        for filter in filters.reversed() {
            let slots = deliveries.slotCount
            if isRemoved { deliveries.remove(filter: filter) } else { deliveries.advanceFirst(to: nil) }
            if deliveries.slotCount != slots { moved += deliveries.count }
        }
        #expect(moved < filters.count)
        #expect(deliveries.slotCount == 0)
    }

    @Test("the filters for which a slow session causes backpressure are recomputed only when its subscriptions change")
    func unchangedFilters() {
        var inputs = self.inputs(filters: ["a", "b"], readsAll: true)
        var pressured = PressuredSubscriptions()
        let derivations = (0..<50).count { _ in pressured.update(inputs) }
        #expect(derivations == 1)
        inputs.subscriptions[FilterKey(Array("a".utf8))] = nil
        let isDerived = pressured.update(inputs)
        #expect(isDerived)
        #expect(pressured.listed == [PressuredFilter(.slow, filter: Array("b".utf8))])
    }

    @Test("a slow session with restricted read access adds topics to its backpressure list without recomputing filters")
    func restrictedSession() {
        let inputs = self.inputs(filters: ["a/+"], readsAll: false)
        var pressured = PressuredSubscriptions()
        var derivations = 0
        for topic in ["a/1", "b/1", "a/2", "a/1"] {
            _ = pressured.add(topic: Array(topic.utf8))
            if pressured.update(inputs) { derivations += 1 }
        }
        #expect(derivations == 1)
        #expect(pressured.listed.map(\.filter) == [Array("a/1".utf8), Array("a/2".utf8)])
    }

    @Test("a retained message search for many wildcard filters without matches is spread over several event loop turns")
    func turns() throws {
        let broker = try VirtualBroker(.test(), shardCount: 1)
        let shard = broker.shards[0]
        shard.beginTick()
        for index in 0..<500 {
            withMessage(topic: "tag\(index)/value", payload: "1", retain: true, stamp: 0) { message in
                _ = shard.delivery.publish(message, PublishContext())
            }
        }
        // Every topic has the filters' only literal level, so no signature rules it out.
        let filters = (1...100).map {
            Subscription(filter: "+/value" + String(repeating: "/+", count: $0), maximumQoS: .atMostOnce)
        }
        let client = try broker.connect("c", .subscribe(Subscribe(packetID: 1, subscriptions: filters)))
        let found: Session? = shard.sessions[ClientID(text: "c")]
        let session = try #require(found)
        // No time has passed, so the search has had only the turn in which it began.
        #expect(session.state.retained.count > filters.count / 2)
        broker.pass(.milliseconds(100))
        client.receive()
        #expect(session.state.retained.isEmpty)
    }
}
