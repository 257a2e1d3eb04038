import DequeModule
import Protocol
import TestSupport
import Testing

@testable import DunlinBridgeCore

@Suite struct InflightQueueTests {
    /// Identifiers wrap around, skip and repeat, and entries finish in any order.
    @Test("after random changes, the in-flight queue finds the same entry by packet identifier as a linear search")
    func lookupsMatchALinearSearch() {
        let packetIDs: [UInt16] = [65_533, 65_534, 65_535, 1, 2, 3, 4, 20_000]
        for seed: UInt64 in 0..<20 {
            var random = SplitMix64(seed: seed)
            var queue = InflightQueue()
            var next = 0
            for _ in 0..<200 {
                if random.next() % 4 == 0 {
                    next += random.next() % 6 == 0 ? Int.random(in: packetIDs.indices, using: &random) : 1
                    let awaits: AckKind? = random.next() % 8 == 0 ? nil : .pubRec
                    queue.append(InflightQueue.Entry(packetID: packetIDs[next % packetIDs.count], awaits: awaits))
                } else if let entry = queue.entries.randomElement(using: &random),
                    let index = queue.index(of: entry.packetID)
                {
                    queue.advance(index, to: random.next() % 2 == 0 ? nil : .pubComp)
                }
                while queue.popFinished() != nil {}
                let expected: [Int?] = packetIDs.map { packetID in
                    queue.entries.firstIndex { $0.packetID == packetID && $0.awaits != nil }
                }
                let found: [Int?] = packetIDs.map { queue.index(of: $0) }
                #expect(found == expected, "seed \(seed)")
            }
        }
    }
}
