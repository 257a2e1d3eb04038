import NIOCore
import Support
import Testing

@Suite("A limit on events per interval")
struct AllowanceTests {
    private let start = NIODeadline.uptimeNanoseconds(1_000_000_000)

    @Test("one line is allowed per interval, and the next one gets the number that were suppressed")
    func one() {
        var allowance = Allowance(in: .seconds(10))
        let lines = [0, 0, 9, 10, 19, 30, 31, 40].map { allowance.takeLine(self.start + .seconds($0)) }
        #expect(lines == [0, nil, nil, 2, nil, 1, nil, 1])
    }

    @Test("a higher limit allows that many lines per interval")
    func many() {
        var allowance = Allowance(most: 100, in: .seconds(10))
        let lines = (0..<130).map { _ in allowance.takeLine(self.start + .seconds(5)) }
        #expect(lines == (0..<130).map { $0 < 100 ? 0 : nil })
        let later = [14, 15, 15].map { allowance.takeLine(self.start + .seconds($0)) }
        #expect(later == [nil, 31, 0])
    }

    @Test("an exhausted allowance stays exhausted until the interval ends")
    func spent() {
        var allowance = Allowance(most: 2, in: .seconds(1))
        #expect(!allowance.isSpent(self.start))
        let taken = (0..<3).map { _ in allowance.take(self.start) }
        #expect(taken == [true, true, false])
        #expect(allowance.isSpent(self.start + .milliseconds(999)))
        #expect(!allowance.isSpent(self.start + .seconds(1)))
    }
}
