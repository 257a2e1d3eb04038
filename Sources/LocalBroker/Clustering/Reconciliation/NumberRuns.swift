import NIOCore

/// An exact set of numbers in independent streams, stored as runs of consecutive numbers.
struct NumberRuns: Equatable, Sendable {
    /// The default limit on the number of runs, which corresponds to 512 KiB.
    static let runsMax: Int = 32_768
    /// A stream takes as much memory as this many runs.
    static let streamWeight: Int = 6

    private var streams: [UInt64: [ClosedRange<UInt64>]] = [:]
    private(set) var runCount: Int = 0

    var isEmpty: Bool { self.streams.isEmpty }

    /// The memory in use, in units of one run.
    var weight: Int { self.runCount + Self.streamWeight * self.streams.count }

    func contains(_ number: UInt64, in stream: UInt64) -> Bool {
        guard let runs = self.streams[stream] else { return false }
        let index: Int = Self.firstRun(in: runs, reaching: number)
        return index < runs.count && runs[index].contains(number)
    }

    mutating func insert(_ number: UInt64, in stream: UInt64) {
        self.runCount += Self.insert(number...number, into: &self.streams[stream, default: []])
    }

    /// Adds another set. This is faster than `formUnion` for a few runs that mostly follow the existing ones.
    mutating func insert(contentsOf other: NumberRuns) {
        for (stream, runs) in other.streams {
            for run in runs { self.runCount += Self.insert(run, into: &self.streams[stream, default: []]) }
        }
    }

    mutating func formUnion(_ other: NumberRuns) {
        for (stream, runs) in other.streams {
            let own: [ClosedRange<UInt64>] = self.streams[stream] ?? []
            var merged: [ClosedRange<UInt64>] = []
            for run in (own + runs).sorted(by: { $0.lowerBound < $1.lowerBound }) { Self.insert(run, into: &merged) }
            self.runCount += merged.count - own.count
            self.streams[stream] = merged
        }
    }

    mutating func subtract(_ other: NumberRuns) {
        for (stream, removed) in other.streams {
            guard let own = self.streams[stream] else { continue }
            let kept: [ClosedRange<UInt64>] = own.flatMap { Self.parts(of: $0, outside: removed) }
            self.runCount += kept.count - own.count
            self.streams[stream] = kept.isEmpty ? nil : kept
        }
    }

    private static func parts(of run: ClosedRange<UInt64>, outside gaps: [ClosedRange<UInt64>]) -> [ClosedRange<UInt64>]
    {
        var parts: [ClosedRange<UInt64>] = []
        var start: UInt64 = run.lowerBound
        for gap in gaps[Self.firstRun(in: gaps, reaching: start)...] {
            guard gap.lowerBound <= run.upperBound else { break }
            if gap.lowerBound > start { parts.append(start...gap.lowerBound - 1) }
            guard gap.upperBound < run.upperBound else { return parts }
            start = gap.upperBound + 1
        }
        return parts + [start...run.upperBound]
    }

    /// Forgets the middle half of each stream if there are too many runs. The oldest numbers are those in a stale
    /// replica and the newest are those in a backlog, so both ends are more useful.
    ///
    /// - Returns: whether any numbers were forgotten.
    @discardableResult
    mutating func trim(toAbout limit: Int) -> Bool {
        guard self.runCount > limit + 4 * self.streams.count else { return false }
        for (stream, runs) in self.streams where runs.count >= 4 {
            let kept: Int = runs.count / 4
            self.streams[stream] = Array(runs.prefix(kept)) + runs.suffix(kept)
            self.runCount -= runs.count - 2 * kept
        }
        return true
    }

    /// If there are too many streams, forgets those with the fewest numbers until a quarter of the limit is free.
    ///
    /// - Returns: whether any numbers were forgotten.
    mutating func limitStreams(to limit: Int, keeping kept: UInt64?) -> Bool {
        guard self.streams.count > limit else { return false }
        var sizes: [(UInt64, UInt64)] = []
        for (stream, runs) in self.streams where stream != kept {
            var size: UInt64 = UInt64(runs.count)
            for run in runs { size &+= run.upperBound - run.lowerBound }
            sizes.append((size, stream))
        }
        sizes.sort { $0 < $1 }
        let excess: Int = self.streams.count - limit + limit / 4
        for (_, stream) in sizes.prefix(excess) {
            let removed: Int = self.streams.removeValue(forKey: stream)?.count ?? 0
            self.runCount -= removed
        }
        return true
    }

    /// Divides the set into parts of at most `limit` runs, in ascending order.
    func split(runs limit: Int) -> [NumberRuns] {
        guard self.runCount > limit else { return self.isEmpty ? [] : [self] }
        var parts: [NumberRuns] = []
        var part: NumberRuns = NumberRuns()
        for (stream, runs) in self.streams.sorted(by: { $0.key < $1.key }) {
            for run in runs {
                if part.runCount == limit { parts.append(exchange(&part, with: NumberRuns())) }
                part.streams[stream, default: []].append(run)
                part.runCount += 1
            }
        }
        parts.append(part)
        return parts
    }

    /// - Returns: the change in the number of runs.
    @discardableResult
    private static func insert(_ new: ClosedRange<UInt64>, into runs: inout [ClosedRange<UInt64>]) -> Int {
        let start: Int = Self.firstRun(in: runs, reaching: max(new.lowerBound, 1) - 1)
        var end: Int = start
        var joined: ClosedRange<UInt64> = new
        while end < runs.count, max(runs[end].lowerBound, 1) - 1 <= new.upperBound {
            joined = min(joined.lowerBound, runs[end].lowerBound)...max(joined.upperBound, runs[end].upperBound)
            end += 1
        }
        runs.replaceSubrange(start..<end, with: CollectionOfOne(joined))
        return 1 - (end - start)
    }

    private static func firstRun(in runs: [ClosedRange<UInt64>], reaching number: UInt64) -> Int {
        var low: Int = 0
        var high: Int = runs.count
        while low < high {
            let middle: Int = (low + high) / 2
            if runs[middle].upperBound < number { low = middle + 1 } else { high = middle }
        }
        return low
    }

    // MARK: Encoding

    func encode(into buffer: inout ByteBuffer) {
        buffer.writeInteger(UInt32(self.streams.count))
        for (stream, runs) in self.streams.sorted(by: { $0.key < $1.key }) {
            buffer.writeMultipleIntegers(stream, UInt32(runs.count))
            for run in runs { buffer.writeMultipleIntegers(run.lowerBound, run.upperBound) }
        }
    }

    /// Returns nil if the bytes are malformed.
    static func decode(_ buffer: inout ByteBuffer) -> NumberRuns? {
        guard let streamCount = buffer.readInteger(as: UInt32.self) else { return nil }
        var result: NumberRuns = NumberRuns()
        for _ in 0..<streamCount {
            guard let (stream, count) = buffer.readMultipleIntegers(as: (UInt64, UInt32).self) else { return nil }
            for _ in 0..<count {
                guard let (first, last) = buffer.readMultipleIntegers(as: (UInt64, UInt64).self), first <= last,
                    result.streams[stream]?.last.map({ $0.upperBound < first }) ?? true
                else { return nil }
                result.runCount += Self.insert(first...last, into: &result.streams[stream, default: []])
            }
        }
        return result
    }
}

extension NumberRuns {
    func contains(_ id: MessageID) -> Bool { self.contains(id.sequence, in: id.stream) }

    mutating func insert(_ id: MessageID) { self.insert(id.sequence, in: id.stream) }
}
