import TestSupport
import Testing

@testable import Gossip

/// Prints the tables of `docs/internals/gossip.md` for the sizes in `DUNLIN_GOSSIP_TABLE`, like 3,10,100.
@Suite("Gossip measurements", .ownThread, .enabled(if: TestEnvironment.text("DUNLIN_GOSSIP_TABLE") != nil))
struct GossipTableTests {
    private static let sizes = (TestEnvironment.text("DUNLIN_GOSSIP_TABLE") ?? "").split(separator: ",").compactMap {
        Int($0)
    }

    @Test("the gossip simulation prints tables of detection times, false deaths and dissemination times")
    func table() {
        let tables = Self.sizes.flatMap { size in
            [true, false].map { GossipTable(size: size, usesLifeguard: $0) }
        }
        #expect(!tables.isEmpty, "DUNLIN_GOSSIP_TABLE takes sizes, like 3,10,100,1000")
        print(GossipTable.detectionHead)
        for table in tables { print(table.detectionRow()) }
        print("\n" + GossipTable.falseDeathsHead)
        for table in tables { print(table.falseDeathsRow()) }
        print("\n" + GossipTable.changesHead)
        // Lifeguard affects only failure detection, so dissemination is the same without it.
        for table in tables where table.usesLifeguard { print(table.changesRow()) }
    }
}
