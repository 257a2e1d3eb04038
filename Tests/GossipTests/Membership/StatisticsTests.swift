import Testing

@testable import Gossip

@Suite("Gossip statistics")
struct StatisticsTests {
    @Test("every gossip counter is reported once, with its own value and a hyphenated name")
    func names() {
        var statistics = GossipStatistics()
        // The struct holds only integers. Give each a different value.
        withUnsafeMutableBytes(of: &statistics) { bytes in
            for (index, _) in bytes.bindMemory(to: Int.self).enumerated() {
                bytes.storeBytes(of: index + 1, toByteOffset: index * MemoryLayout<Int>.size, as: Int.self)
            }
        }
        var expected: [String: Int] = [:]
        for child in Mirror(reflecting: statistics).children {
            let name = (child.label ?? "").map { $0.isUppercase ? "-\($0.lowercased())" : "\($0)" }.joined()
            expected[name] = child.value as? Int
        }
        #expect(expected.removeValue(forKey: "health-score") == statistics.healthScore)
        // This counter was released under a name that differs from its property's name.
        let publicAddresses = expected.removeValue(forKey: "public-addresses-dropped")
        expected["strangers-dropped"] = publicAddresses
        #expect(expected.count > 20)
        let counters = statistics.activity + statistics.dropped
        #expect(counters.count == expected.count)
        #expect(Dictionary(counters.map { ($0.name, $0.count) }, uniquingKeysWith: +) == expected)
    }

    @Test("the gossip statistics add up the counts of dropped public addresses from the gossip core and its shell")
    func publicAddresses() {
        var (core, shell) = (GossipStatistics(), GossipStatistics())
        core.publicAddressesDropped = 2
        #expect(core.adding(shell: shell) == core)
        shell.publicAddressesDropped = 3
        #expect(core.adding(shell: shell).publicAddressesDropped == 5)
    }
}
