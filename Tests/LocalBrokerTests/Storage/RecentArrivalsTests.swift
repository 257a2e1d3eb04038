import Testing

@testable import LocalBroker

@Suite("Messages of recently arrived sessions")
struct RecentArrivalsTests {
    @Test("a number is shared only by equal records, and only if it keeps the queue in order")
    func sharing() {
        var arrivals = RecentArrivals()
        let record = [UInt8](repeating: 1, count: 1000)
        arrivals.insert(record, as: 64)
        #expect(arrivals.record(numbered: 64) == record)
        let found = [arrivals.find(record), arrivals.find(record, after: 64), arrivals.find(record.dropLast() + [2])]
        #expect(found == [64, nil, nil])
    }

    @Test("a number outlasts the record's bytes, for as long as sessions keep arriving")
    func bounds() {
        var arrivals = RecentArrivals()
        arrivals.insert([1], as: 64)
        arrivals.insert([UInt8](repeating: 2, count: 9 << 20), as: 128)
        #expect(arrivals.record(numbered: 64) == nil && arrivals.record(numbered: 128)?.count == 9 << 20)
        let found = [1, 1, 1, 2].map { periods in
            for _ in 0..<periods { arrivals.removeIfIdle() }
            return arrivals.find([1])
        }
        #expect(found == [64, 64, 64, nil])
    }
}

extension RecentArrivals {
    fileprivate mutating func insert(_ record: [UInt8], as number: UInt64) {
        record.withUnsafeBytes { self.insert($0, Digest($0), as: number) }
    }

    fileprivate mutating func find(_ record: [UInt8], after last: UInt64 = 0) -> UInt64? {
        record.withUnsafeBytes { self.number(of: Digest($0), after: last) }
    }
}
