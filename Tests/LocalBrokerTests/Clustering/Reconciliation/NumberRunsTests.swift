import NIOCore
import TestSupport
import Testing

@testable import LocalBroker

@Suite("Sets of numbers stored as runs")
struct NumberRunsTests {
    @Test(
        "NumberRuns agrees with a plain set after insertion, union, subtraction and encoding",
        arguments: [0, UInt64.max - 63] as [UInt64]
    )
    func model(base: UInt64) {
        for seed in UInt64(0)..<30 {
            var random = SplitMix64(seed: seed)
            var model: Set<MessageID> = []
            var all = NumberRuns()
            var halves: [NumberRuns] = [NumberRuns(), NumberRuns()]
            for step in 0..<Int(seed) * 10 {
                let stream: UInt64 = random.next() % 3
                let offset: UInt64 = random.next() % 64
                let id = MessageID(stream: stream, sequence: base + offset)
                model.insert(id)
                all.insert(id)
                halves[step % 2].insert(id)
            }
            var runCount: Int = 0
            for stream in UInt64(0)..<4 {
                var isInRun: Bool = false
                for offset in UInt64(0)..<64 {
                    let id = MessageID(stream: stream, sequence: base + offset)
                    let isMember: Bool = model.contains(id)
                    #expect(all.contains(id) == isMember, "seed \(seed)")
                    if isMember, !isInRun { runCount += 1 }
                    isInRun = isMember
                }
            }
            #expect(all.runCount == runCount, "seed \(seed)")
            var merged: NumberRuns = halves[0]
            merged.formUnion(halves[1])
            #expect(merged == all, "seed \(seed)")
            var difference: NumberRuns = all
            difference.subtract(halves[0])
            var expected = NumberRuns()
            for id in model where !halves[0].contains(id) { expected.insert(id) }
            #expect(difference == expected, "seed \(seed)")
            var bytes = ByteBuffer()
            all.encode(into: &bytes)
            let decoded: NumberRuns? = NumberRuns.decode(&bytes)
            #expect(decoded == all, "seed \(seed)")
        }
    }

    @Test("trimming NumberRuns drops the middle ranges and keeps the lowest and highest ranges unchanged")
    func trim() {
        var runs = NumberRuns()
        var ends = NumberRuns()
        for index in UInt64(0)..<100 {
            runs.insert(index * 2, in: 1)
            if index < 25 || index >= 75 { ends.insert(index * 2, in: 1) }
        }
        runs.trim(toAbout: 100)
        #expect(runs.runCount == 100)
        runs.trim(toAbout: 60)
        #expect(runs == ends)
    }

    @Test("decoding NumberRuns fails if its ranges are reversed, overlapping, out of order or fewer than declared")
    func malformed() {
        func decode(_ bounds: [UInt64], count: UInt32) -> NumberRuns? {
            var bytes = ByteBuffer()
            bytes.writeMultipleIntegers(UInt32(1), UInt64(7), count)
            for bound in bounds { bytes.writeInteger(bound) }
            return NumberRuns.decode(&bytes)
        }
        #expect(decode([0, UInt64.max], count: 1)?.runCount == 1)
        #expect(decode([0, 0, UInt64.max, UInt64.max], count: 2)?.runCount == 2)
        #expect(decode([2, 1], count: 1) == nil)
        #expect(decode([1, 3, 3, 4], count: 2) == nil)
        #expect(decode([5, 6, 1, 2], count: 2) == nil)
        #expect(decode([1, 2], count: UInt32.max) == nil)
    }
}
