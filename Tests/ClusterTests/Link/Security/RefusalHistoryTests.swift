import NIOCore
import Testing

@testable import Cluster

@Suite("Link refusal history")
struct RefusalHistoryTests {
    private let start = NIODeadline.uptimeNanoseconds(0)

    @Test("link refusals for a peer are reported only after they have continued for ten seconds without a pause")
    func persistence() {
        var history = RefusalHistory()
        let seconds: [Int64] = [0, 2, 4, 6, 8, 10, 12, 30]
        let persistent = seconds.filter { history.record("n1", now: self.start + TimeAmount.seconds($0)) }
        #expect(persistent == [10, 12])
    }

    @Test("a link refusal is reported at once if too many other peers' refusals are already being tracked")
    func limit() {
        var history = RefusalHistory()
        let reported = (0...RefusalHistory.seriesMax).filter { history.record("n\($0)", now: self.start) }
        #expect(reported == [RefusalHistory.seriesMax])
    }
}
