import NIOCore
import Testing

@testable import LocalBroker

@Suite("Takeover history")
struct TakeoverHistoryTests {
    private func record(_ id: String, at second: Int64, in history: inout TakeoverHistory) -> TakeoverHistory.Report {
        history.record(.takenOver, of: ClientID(text: id), now: NIODeadline.uptimeNanoseconds(0) + .seconds(second))
    }

    @Test("repeated takeovers of a client ID are logged as summaries at growing intervals, until they stop for a while")
    func intervals() {
        var history = TakeoverHistory()
        var reports: [TakeoverHistory.Report] = []
        for second in Int64(1)...200 { reports.append(self.record("a", at: second, in: &history)) }
        reports.append(self.record("a", at: 500, in: &history))
        reports.removeAll { $0 == .nothing }
        let expected: [TakeoverHistory.Report] = [
            .event, .event, .event, .summary(times: 4), .summary(times: 60), .summary(times: 120), .event,
        ]
        #expect(reports == expected)
    }

    @Test("when the takeover history is full, a new client ID's takeovers are not summarized until old entries expire")
    func full() {
        var history = TakeoverHistory()
        for number in 0..<TakeoverHistory.countMax { _ = self.record("\(number)", at: 1, in: &history) }
        let untracked = (0..<4).map { _ in self.record("a", at: 2, in: &history) }
        let tracked = (0..<4).map { _ in self.record("a", at: 400, in: &history) }
        #expect(untracked[3] == .event)
        #expect(tracked[3] == .summary(times: 4))
    }
}
