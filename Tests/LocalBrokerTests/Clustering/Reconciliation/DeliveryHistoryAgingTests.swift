import Testing

@testable import LocalBroker

@Suite("Aging the history of a session that keeps migrating")
struct DeliveryHistoryAgingTests {
    private let client = ClientID(text: "roaming")

    /// Returns every second message number, as one of two members of a share group would receive them.
    private func deliveries(_ range: Range<UInt64>) -> NumberRuns {
        var runs = NumberRuns()
        for number in range { runs.insert(2 * number, in: 1) }
        return runs
    }

    @Test(
        "the delivery history of a session that keeps migrating stays bounded and keeps recent deliveries",
        arguments: 1...3
    )
    func bounded(nodeCount: Int) {
        var nodes = [DeliveryHistoryAging](repeating: DeliveryHistoryAging(), count: nodeCount)
        var history = NumberRuns()
        for sweep in 0..<200 {
            let first = UInt64(100 * sweep)
            history.formUnion(self.deliveries(first..<first + 100))
            for index in nodes.indices { nodes[index].beginSweep(mayExpire: true) }
            let expired = nodes[sweep % nodeCount].takeExpired(of: self.client, history: history, hasMessages: false)
            history.subtract(expired ?? NumberRuns())
            var missing = self.deliveries(
                UInt64(100 * max(0, sweep + 1 - DeliveryHistoryAging.sweepsMin))..<first + 100
            )
            missing.subtract(history)
            #expect(missing.isEmpty)
            #expect(history.runCount <= 1_600)
        }
    }

    @Test("a cluster fault restarts a delivery history's expiry period, and queued messages postpone the expiry")
    func postponed() {
        var aging = DeliveryHistoryAging()
        let history = self.deliveries(0..<100)
        var expirations: [Int] = []
        for sweep in 0..<12 {
            aging.beginSweep(mayExpire: sweep != 3)
            guard sweep != 3 else { continue }
            let expired = aging.takeExpired(of: self.client, history: history, hasMessages: sweep == 8)
            if expired == history { expirations.append(sweep) }
        }
        #expect(expirations == [9])
    }
}
