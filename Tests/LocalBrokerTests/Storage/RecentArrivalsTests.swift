import Testing

@testable import LocalBroker

@Suite("Messages of recently arrived sessions")
struct RecentArrivalsTests {
    private func number(of record: [UInt8], after last: UInt64 = 0, in arrivals: RecentArrivals) -> UInt64? {
        record.withUnsafeBytes { arrivals.number(of: $0, after: last) }
    }

    @Test("a number is shared only by equal records, and only if it keeps the queue in order")
    func sharing() {
        var arrivals = RecentArrivals()
        let record = [UInt8](repeating: 1, count: 1000)
        record.withUnsafeBytes { arrivals.insert($0, as: 64) }
        #expect(self.number(of: record, in: arrivals) == 64)
        #expect(arrivals.record(numbered: 64) == record)
        #expect(self.number(of: record, after: 64, in: arrivals) == nil)
        #expect(self.number(of: record.dropLast() + [2], in: arrivals) == nil)
    }

    @Test("the size is bounded, but the latest record is always kept")
    func bounds() {
        var arrivals = RecentArrivals()
        let (small, large) = ([1] as [UInt8], [UInt8](repeating: 2, count: 9 << 20))
        small.withUnsafeBytes { arrivals.insert($0, as: 64) }
        large.withUnsafeBytes { arrivals.insert($0, as: 128) }
        #expect(self.number(of: small, in: arrivals) == nil)
        #expect(arrivals.record(numbered: 128)?.count == large.count)
    }
}
