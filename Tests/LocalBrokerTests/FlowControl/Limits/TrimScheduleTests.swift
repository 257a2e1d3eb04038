import NIOCore
import Testing

@testable import LocalBroker

@Suite("Returning free memory")
struct TrimScheduleTests {
    @Test("after memory usage grows, free memory is returned to the system at doubling intervals, unless usage is high")
    func schedule() {
        var schedule = TrimSchedule()
        func trims(mebibytes: Int, during seconds: Range<Int64>) -> [Int64] {
            seconds.filter {
                schedule.onSample(residentBytes: mebibytes << 20, now: .uptimeNanoseconds(0) + .seconds($0))
            }
        }
        #expect(trims(mebibytes: 40, during: 0..<70) == [2, 6, 14, 30, 62])
        #expect(trims(mebibytes: 42, during: 70..<80).isEmpty)
        #expect(trims(mebibytes: 60, during: 80..<90) == [82, 86])
        #expect(trims(mebibytes: 900, during: 90..<200).isEmpty)
    }
}
