import NIOCore
import Protocol

/// Detects and breaks a loop through other bridges, for one direction of one bridge.
///
/// Identical messages are common, so repetition alone proves nothing. One copy of a message that keeps repeating gets
/// a user property. If that copy returns, every message gets the property for a while, and those that return are
/// discarded.
struct LoopDetector: Sendable {
    /// A message whose repetitions are counted. It is replaced once `lifetime` other messages pass without a
    /// repetition.
    private struct Sample {
        let lifetime: Int
        var hash: UInt64 = 0
        var remaining: Int = 0
        var repeats: Int = 0
        var start: NIODeadline = .distantPast
    }

    /// How long a loop is assumed to persist, and how long a message that has been tested with a mark is not tested
    /// again.
    static let memory: TimeAmount = .hours(1)
    private static let repeatsMax: Int = 8
    private static let repeatTime: TimeAmount = .seconds(20)
    private static let testedMax: Int = 1_024
    private static let propertyStart: [UInt8] = [PublishRewriter.userProperty, 0, 11] + "dunlin-loop".utf8

    /// Distinguishes this detector's marks from those of other bridges.
    private let salt: UInt64
    /// The messages whose repetitions are counted. Their lifetimes differ widely, because any number of messages may be
    /// circulating.
    private var samples: [Sample] = [4, 128, 4_096, 131_072].map { Sample(lifetime: $0) }
    private var suspect: UInt64?
    private var tested: [UInt64: NIODeadline] = [:]
    private var marksAllUntil: NIODeadline = .distantPast

    init(salt: UInt64) {
        self.salt = salt
    }

    /// Identifies a message by its topic at the source and its payload.
    static func hash(of view: PublishView, in bytes: RawSpan) -> UInt64 {
        Self.hash(view.payload, in: bytes, seed: Self.hash(view.topic, in: bytes, seed: 0))
    }

    static func hash(_ range: Range<Int>, in bytes: RawSpan, seed: UInt64) -> UInt64 {
        var hash: UInt64 = seed &+ UInt64(range.count)
        var offset: Int = range.lowerBound
        while offset < range.upperBound {
            let isWord: Bool = offset + 8 <= range.upperBound
            // The load checks its bounds, and every bit pattern is a valid integer.
            let value: UInt64 =
                isWord
                ? bytes.unsafeLoadUnaligned(fromByteOffset: offset, as: UInt64.self)
                : UInt64(bytes.checkedByte(at: offset))
            hash = (hash ^ value) &* 0x9E37_79B9_7F4A_7C15
            hash ^= hash >> 32
            offset += isWord ? 8 : 1
        }
        return hash
    }

    /// Whether the message carries this detector's mark, which shows that it has passed through this bridge before.
    mutating func hasReturned(_ view: PublishView, in bytes: RawSpan, hash: UInt64, now: NIODeadline) -> Bool {
        guard !view.properties.isEmpty, !self.tested.isEmpty else { return false }
        let mark: [UInt8] = self.property(for: hash)
        // The pointer is used only for the search.
        guard bytes.extracting(view.properties).withUnsafeBytes({ $0.firstRange(of: mark) != nil }) else {
            return false
        }
        self.marksAllUntil = now + Self.memory
        return true
    }

    /// The encoded user property to add to the message, if it is to be marked.
    mutating func mark(for hash: UInt64, now: NIODeadline) -> [UInt8]? {
        hash == self.suspect || now < self.marksAllUntil ? self.property(for: hash) : nil
    }

    mutating func onForwarded(_ hash: UInt64, now: NIODeadline) {
        if hash == self.suspect {
            self.suspect = nil
            if self.tested.count >= Self.testedMax { self.tested = [:] }
            self.tested[hash] = now + Self.memory
        }
        for index in self.samples.indices {
            if self.samples[index].hash == hash {
                self.onRepeated(index, now: now)
            } else if self.samples[index].remaining > 0 {
                self.samples[index].remaining -= 1
            } else {
                let lifetime: Int = self.samples[index].lifetime
                self.samples[index] = Sample(lifetime: lifetime, hash: hash, remaining: lifetime, start: now)
            }
        }
    }

    private mutating func onRepeated(_ index: Int, now: NIODeadline) {
        self.samples[index].remaining = self.samples[index].lifetime
        self.samples[index].repeats += 1
        guard self.samples[index].repeats >= Self.repeatsMax else { return }
        let sample: Sample = self.samples[index]
        self.samples[index] = Sample(lifetime: sample.lifetime)
        if now < sample.start + Self.repeatTime, now >= self.tested[sample.hash] ?? now { self.suspect = sample.hash }
    }

    /// The encoded user property that marks a message. The mark depends on the message, so a mark that an application
    /// copies to another message is not mistaken for a loop.
    private func property(for hash: UInt64) -> [UInt8] {
        let value: String = String(hash ^ self.salt, radix: 16)
        return Self.propertyStart + [0, UInt8(value.utf8.count)] + value.utf8
    }
}
