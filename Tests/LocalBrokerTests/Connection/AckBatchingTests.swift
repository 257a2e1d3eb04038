import NIOCore
import Testing

@testable import LocalBroker

@Suite struct AckBatchingTests {
    /// The numbers of the reads that started batching.
    private func starts(_ batching: inout AckBatching, reads: ClosedRange<Int>, interval: Int = 20) -> [Int] {
        reads.filter { batching.onAcknowledged(now: .uptimeNanoseconds(UInt64($0 * interval) * 1_000_000)) }
    }

    private func isShortRun(_ bytes: [UInt8]) -> Bool {
        let buffer = ByteBuffer(bytes: bytes)
        return AckBatching.isShortRun(buffer.readableBytesSpan)
    }

    @Test(arguments: [0, 20, 40, 41, 5000])
    func startsOnceAndOnlyForFrequentAcknowledgements(interval: Int) {
        var batching = AckBatching()
        let starts = self.starts(&batching, reads: 1...1000, interval: interval)
        #expect(starts == (interval <= 40 ? [16] : []))
    }

    @Test(arguments: [15, 16])
    func resetRequiresANewStreak(reads: Int) {
        var batching = AckBatching()
        _ = self.starts(&batching, reads: 1...reads)
        let results = [batching.reset(), batching.reset()]
        #expect(results == [reads == 16, false])
        let starts = self.starts(&batching, reads: 17...100)
        #expect(starts == [32])
    }

    @Test func recognizesOnlyCompletePubAcks() {
        let ack: [UInt8] = [0x40, 2, 0, 1]
        #expect(self.isShortRun(ack))
        #expect(self.isShortRun(ack + ack))
        #expect(!self.isShortRun([]))
        let others: [[UInt8]] = [[0x40], [0x40, 2, 0], [0x40, 3, 0, 1], [0x50, 2, 0, 1], [0xc0, 0, 0xe0, 0]]
        for other in others {
            #expect(!self.isShortRun(other))
            #expect(!self.isShortRun(ack + other))
        }
    }
}
