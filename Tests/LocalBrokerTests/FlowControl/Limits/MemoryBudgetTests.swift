import Testing

@testable import LocalBroker

@Suite("Memory budget")
struct MemoryBudgetTests {
    @Test("the queues of offline clients share a budget of one eighth of the memory high-water mark")
    func queues() {
        #expect(MemoryBudget(markBytes: 128 << 20).queueBytes(sessions: 2_048) == 8_192)
        #expect(MemoryBudget(markBytes: 0).queueBytes(sessions: 2_048) == .max)
    }

    @Test("the default limits on retained messages scale with the memory high-water mark, but configured limits do not")
    func retained() {
        let standard = BrokerConfiguration()
        let (count, bytes) = (standard.maximumRetainedMessages, standard.maximumRetainedBytes)
        let small = MemoryBudget(markBytes: 90_000_000)
        #expect(small.retainedLimits(count: count, bytes: bytes) == .init(countMax: 150_000, bytesMax: 30_000_000))
        #expect(small.retainedLimits(count: 500_000, bytes: 1 << 29) == .init(countMax: 500_000, bytesMax: 1 << 29))
        for mark in [0, 8 << 30] {
            #expect(MemoryBudget(markBytes: mark).retainedLimits(count: count, bytes: bytes) == RetainedLimits())
        }
    }
}
