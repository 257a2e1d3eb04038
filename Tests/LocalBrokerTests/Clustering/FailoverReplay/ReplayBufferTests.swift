import Testing

@testable import LocalBroker

@Suite("The buffer of a failover replay")
struct ReplayBufferTests {
    /// Returns a buffer with ten entries of 23 bytes each, at the times 1 to 10.
    private func filled() -> ReplayBuffer {
        (1...10).reduce(into: ReplayBuffer()) { (buffer, time: UInt8) in
            buffer.append(page: [3, 0, 0, 0, time] + [UInt8](repeating: 0, count: 18), lastTime: UInt64(time))
        }
    }

    private func times(_ buffer: ReplayBuffer) -> [UInt64] {
        var times: [UInt64] = []
        buffer.forEachEntry(since: 0) { times.append($0.time) }
        return times
    }

    @Test("a peer can copy the failover replay buffer in parts of any size", arguments: [1, 22, 23, 50, 1_000])
    func replica(size: Int) {
        let source = self.filled()
        var (replica, pending, position) = (ReplayBuffer(), [UInt8](), 0)
        while position < source.end {
            let part = source.read(from: position, since: 4, bytesMax: size)
            position = part.position + part.bytes.count
            pending += part.bytes
            replica.append(entriesOf: &pending)
        }
        #expect(self.times(replica) == Array(4...10))
    }

    @Test("trimming the failover replay buffer evicts the oldest messages and records the time of the last one evicted")
    func eviction() {
        var buffer = self.filled()
        buffer.trim(bytesMax: 70)
        #expect(self.times(buffer) == [8, 9, 10] && buffer.evictedThrough == 7)
    }

    @Test("a suffix of the failover replay buffer reports an eviction only if it starts before the oldest kept message")
    func suffix() {
        var buffer = self.filled()
        buffer.trim(bytesMax: 70)
        let (whole, partial) = (buffer.suffix(from: 8 * 23), buffer.suffix(from: 23))
        #expect(self.times(whole) == [9, 10] && whole.evictedThrough == 0)
        #expect(self.times(partial) == [8, 9, 10] && partial.evictedThrough == 7)
    }

    @Test("a read position outside the failover replay buffer is clamped to the buffer's start or end")
    func positions() {
        #expect(self.filled().read(from: .max, since: 0, bytesMax: 500).bytes.isEmpty)
        #expect(self.filled().read(from: .min, since: 0, bytesMax: 500).bytes.count == 230)
    }
}
