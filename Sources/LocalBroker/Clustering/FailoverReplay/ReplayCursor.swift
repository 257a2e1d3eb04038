import NIOCore

/// The unread part of one replay: a selection of a `ReplaySnapshot`'s messages, with retained values in their places.
struct ReplayCursor: Sendable {
    enum Step {
        /// - Parameter isValue: the message is the retained value of its topic.
        case message(ReplaySegment, index: Int, isValue: Bool)
        /// A retained value or its deletion that is not among the selected messages, or is out of order among them.
        ///
        /// - Parameter supersedes: an older message on its topic has come before it.
        case value(RetainedEntry, supersedes: Bool)
    }

    /// A set of indices into a segment, with one bit for each message.
    struct Indices: Sendable {
        private var words: [UInt64] = []

        var isEmpty: Bool { self.words.isEmpty }
        var byteCount: Int { self.words.capacity * 8 }

        func contains(_ index: Int) -> Bool {
            index / 64 < self.words.count && self.words[index / 64] >> UInt64(index % 64) & 1 != 0
        }

        mutating func insert(_ index: Int) {
            while self.words.count <= index / 64 { self.words.append(0) }
            self.words[index / 64] |= 1 << UInt64(index % 64)
        }

        func first(from start: Int) -> Int? {
            var index = start
            while index / 64 < self.words.count {
                let rest = self.words[index / 64] >> UInt64(index % 64)
                if rest != 0 { return index + rest.trailingZeroBitCount }
                index += 64 - index % 64
            }
            return nil
        }
    }

    /// The selection from one segment.
    struct Part: Sendable {
        let segment: ReplaySegment
        var selected: Indices
        /// The selected messages that are retained values.
        var values: Indices = Indices()
        /// The values to send before the message at an index, the last one first.
        var insertions: [(index: Int, entry: RetainedEntry, supersedes: Bool)] = []

        var byteCount: Int {
            MemoryLayout<Part>.stride + self.selected.byteCount + self.values.byteCount
                + self.insertions.capacity * MemoryLayout<(Int, RetainedEntry, Bool)>.stride
        }
    }

    /// The topics whose retained values the cursor provides.
    let values: ReplayedValues
    /// The unread parts, the last one first.
    private var parts: [Part]
    /// The first unread index of the current part.
    private var index: Int = 0
    private let reservation: ReplayBudget.Reservation

    /// Nil if the budget has no room for the cursor.
    init?(_ parts: [Part], values: ReplayedValues, budget: ReplayBudget) {
        let bytes = parts.reduce(values.byteCount) { $0 + $1.byteCount }
        guard parts.isEmpty || budget.hasRoom(for: bytes) else { return nil }
        (self.parts, self.values) = (parts.reversed(), values)
        self.reservation = ReplayBudget.Reservation(of: budget, bytes: bytes)
    }

    var isAtEnd: Bool {
        guard self.parts.count == 1 else { return self.parts.isEmpty }
        return self.parts[0].insertions.isEmpty && self.parts[0].selected.first(from: self.index) == nil
    }

    mutating func next() -> Step? {
        while let last = self.parts.indices.last {
            let next = self.parts[last].selected.first(from: self.index)
            if let insertion = self.parts[last].insertions.last, insertion.index <= next ?? .max {
                self.parts[last].insertions.removeLast()
                return .value(insertion.entry, supersedes: insertion.supersedes)
            }
            if let next {
                self.index = next + 1
                return .message(self.parts[last].segment, index: next, isValue: self.parts[last].values.contains(next))
            }
            self.parts.removeLast()
            self.index = 0
        }
        return nil
    }
}

/// The topics whose retained values are part of a replay, so that the subscription must not get them a second time.
struct ReplayedValues: Sendable {
    private var topicHashes: [UInt64] = []

    init() {}

    init(topicHashes: [UInt64]) {
        self.topicHashes = topicHashes.sorted()
    }

    var byteCount: Int { self.topicHashes.capacity * 8 }

    func contains(_ entry: RetainedEntry) -> Bool {
        let index = SortedList<UInt64>.partition(self.topicHashes.indices) { self.topicHashes[$0] < entry.topicHash }
        return index < self.topicHashes.count && self.topicHashes[index] == entry.topicHash
    }
}
