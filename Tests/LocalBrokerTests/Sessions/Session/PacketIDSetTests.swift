import Testing

@testable import LocalBroker

@Suite("A set of packet identifiers")
struct PacketIDSetTests {
    @Test("PacketIDSet holds exactly the inserted identifiers, from 1 to 65,535")
    func members() {
        var set = PacketIDSet()
        #expect(!set.contains(1))
        #expect(set.remove(1) == false)
        for id in [1, 63, 64, 4095, 4096, 65_535] as [UInt16] {
            #expect(set.insert(id) == true)
            #expect(set.insert(id) == false)
            #expect(set.contains(id))
        }
        #expect(set.count == 6)
        #expect(set.remove(4096) == true)
        #expect(!set.contains(4096))
        #expect(set.contains(4095))
        #expect(set.count == 5)
    }

    @Test("PacketIDSet lists its identifiers in rising order, across words and pages")
    func listing() {
        var set = PacketIDSet()
        #expect(set.all.isEmpty)
        for id in [65_535, 4096, 0, 64, 1, 30_000, 4095, 63] as [UInt16] { _ = set.insert(id) }
        _ = set.remove(30_000)
        #expect(set.all == [1, 63, 64, 4095, 4096, 65_535])
    }
}
