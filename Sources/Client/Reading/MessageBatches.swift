/// An ordered list of messages for a reader. They are passed on in batches, because moving them one by one would cost
/// more than all their other processing.
struct MessageBatches {
    typealias Item = MessageFeed.Item

    static let batchCount = 64

    /// Only the last batch is appended to.
    private var batches: [ShrinkingDeque<Item>] = []
    /// The number of messages appended to the last batch.
    private var lastCount = 0
    private(set) var count = 0
    /// The number of QoS 0 messages in the list.
    private(set) var countQoS0 = 0

    var isEmpty: Bool { self.count == 0 }

    mutating func append(_ item: consuming Item) {
        self.count += 1
        if item.incoming == nil { self.countQoS0 += 1 }
        if self.lastCount == Self.batchCount || self.batches.isEmpty {
            var batch = ShrinkingDeque<Item>()
            // If one batch has filled up, the next probably will too.
            if !self.batches.isEmpty { batch.reserveCapacity(Self.batchCount) }
            self.batches.append(batch)
            self.lastCount = 0
        }
        self.batches[self.batches.count - 1].append(item)
        self.lastCount += 1
    }

    /// Moves all messages from `others` to the end of this list.
    mutating func append(_ others: inout Self) {
        guard !others.isEmpty else { return }
        if self.isEmpty {
            swap(&self, &others)
        } else {
            self.batches += others.batches
            self.lastCount = others.lastCount
            self.count += others.count
            self.countQoS0 += others.countQoS0
        }
        others.removeAll()
    }

    mutating func popFirst() -> Item? {
        guard !self.batches.isEmpty, let item = self.batches[0].popFirst() else { return nil }
        self.count -= 1
        if item.incoming == nil { self.countQoS0 -= 1 }
        if self.batches[0].isEmpty { self.batches.removeFirst() }
        return item
    }

    /// Takes the first batch, of at most `batchCount` messages. All messages must have QoS 0.
    mutating func popBatch() -> ShrinkingDeque<Item> {
        let batch = self.batches.removeFirst()
        self.count -= batch.count
        self.countQoS0 -= batch.count
        return batch
    }

    /// The message at this offset. Valid only if the messages were appended one by one and none has been removed.
    subscript(offset: Int) -> Item {
        get { self.batches[offset / Self.batchCount][offset % Self.batchCount] }
        _modify { yield &self.batches[offset / Self.batchCount][offset % Self.batchCount] }
    }

    /// Drops the oldest QoS 0 message.
    mutating func dropOldestQoS0() {
        if let first = self.batches.first, first[0].incoming == nil {
            _ = self.popFirst()
        } else {
            var isFound = false
            self.removeAll { item in
                defer { isFound = isFound || item.incoming == nil }
                return !isFound && item.incoming == nil
            }
        }
    }

    mutating func removeAll(where shouldRemove: (Item) -> Bool) {
        let kept = self.all.filter { !shouldRemove($0) }
        self.removeAll()
        for item in kept { self.append(item) }
    }

    mutating func removeAll() { self = Self() }

    /// All messages, oldest first.
    var all: [Item] { self.batches.flatMap(\.all) }
}
