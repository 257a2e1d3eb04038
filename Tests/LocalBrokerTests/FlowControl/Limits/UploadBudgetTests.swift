import Testing

@testable import LocalBroker

@Suite("The memory for large packets that are incomplete")
struct UploadBudgetTests {
    private let keys: [UploadBudget.Key] = (0..<4).map { UploadBudget.Key(shard: $0 % 2, connection: UInt64($0 / 2)) }

    @Test("uploads that exceed the budget wait, and are granted in the order of their requests")
    func order() {
        var budget = UploadBudget()
        let requests = zip(self.keys, [60, 55, 45, 41]).map { budget.request($0, size: $1, limit: 100) }
        #expect(requests == [[self.keys[0]], [], [], []])
        #expect(budget.release(self.keys[0], limit: 100) == [self.keys[1], self.keys[2]])
        #expect(budget.reservedBytes == 100)
    }

    @Test("an upload that fits overtakes those that wait, but a series of such uploads cannot keep them waiting")
    func overtaking() {
        var budget = UploadBudget()
        let requests = zip(self.keys, [60, 500, 10]).map { budget.request($0, size: $1, limit: 100) }
        #expect(requests == [[self.keys[0]], [], [self.keys[2]]])
        #expect(budget.release(self.keys[0], limit: 100) == [])
        #expect(budget.request(self.keys[3], size: 10, limit: 100) == [])
        #expect(budget.release(self.keys[2], limit: 100) == [self.keys[1]])
        #expect(budget.release(self.keys[1], limit: 100) == [self.keys[3]])
        #expect(budget.request(self.keys[0], size: 95, limit: 100) == [])
        #expect(budget.request(self.keys[1], size: 10, limit: 100) == [self.keys[1]])
    }

    @Test("a packet larger than the whole upload budget is granted memory once no other upload holds any")
    func oversized() {
        var budget = UploadBudget()
        #expect(budget.request(self.keys[0], size: 10, limit: 100) == [self.keys[0]])
        #expect(budget.request(self.keys[1], size: 500, limit: 100) == [])
        #expect(budget.release(self.keys[0], limit: 100) == [self.keys[1]])
    }

    @Test("if an upload is cancelled while it waits for memory, the next waiting upload takes its place")
    func leaving() {
        var budget = UploadBudget()
        for (key, size) in zip(self.keys, [40, 30, 70, 50]) { _ = budget.request(key, size: size, limit: 100) }
        #expect(budget.release(self.keys[1], limit: 100) == [])
        #expect(budget.release(self.keys[2], limit: 100) == [self.keys[3]])
        #expect(budget.waitingCount == 0 && budget.reservedBytes == 90)
    }

    @Test(
        "uploads that give back part of their memory keep at most half of the upload budget, and can all still finish"
    )
    func yielding() {
        var budget = UploadBudget()
        for key in self.keys[..<2] { _ = budget.request(key, size: 90, limit: 100) }
        #expect(budget.yield(self.keys[0], keeping: 30, limit: 100) == [self.keys[1]])
        #expect(budget.yield(self.keys[1], keeping: 21, limit: 100) == nil)
        #expect(budget.yield(self.keys[1], keeping: 20, limit: 100) == [])
        #expect(budget.request(self.keys[0], size: 90, limit: 100) == [self.keys[0]])
        #expect(budget.request(self.keys[1], size: 90, limit: 100) == [])
        #expect(budget.release(self.keys[0], limit: 100) == [self.keys[1]])
        #expect(budget.release(self.keys[1], limit: 100) == [])
        #expect(budget.reservedBytes == 0)
    }

    /// The verdict on an upload of 4 MB after twenty reviews.
    private func verdict(
        bytesPerReview: Int,
        othersWait: Bool = true,
        isStalled: Bool = false
    ) -> UploadProgress.Verdict? {
        var progress = UploadProgress(size: 4_000_000, received: 0)
        return (1...20).map {
            progress.review(received: $0 * bytesPerReview, othersWait: othersWait, isStalled: isStalled)
        }.last
    }

    @Test("while other uploads wait for memory, an upload is classified by its speed as continuing, slow or stopped")
    func speeds() {
        #expect(self.verdict(bytesPerReview: 150_000) == .continues)
        #expect(self.verdict(bytesPerReview: 5_000) == .isSlow)
        #expect(self.verdict(bytesPerReview: 1_100) == .hasStopped)
    }

    @Test("an idle upload does not count as stopped if no other upload waits or the broker has paused reading")
    func blameless() {
        #expect(self.verdict(bytesPerReview: 0, othersWait: false) == .continues)
        #expect(self.verdict(bytesPerReview: 0, isStalled: true) == .isSlow)
    }
}
