/// A session's pending retained deliveries, in the order of their subscriptions. A filter appears several times if the
/// client has subscribed to it again.
///
/// A session can have one for each of its filters, so appending, finding and removing take constant time on average.
struct RetainedDeliveries: Sendable {
    private struct Slot {
        var delivery: RetainedDelivery
        /// The position of the next delivery with the same filter.
        var next: Int?
    }

    /// A removed delivery leaves a gap, until gaps make up three quarters of the array.
    private var slots: [Slot?] = []
    /// The positions of each filter's first and last delivery.
    private var positions: [FilterKey: (first: Int, last: Int)] = [:]
    /// The position of the first delivery.
    private var head: Int = 0
    private(set) var count: Int = 0

    var isEmpty: Bool { self.count == 0 }
    var first: RetainedDelivery? { self.isEmpty ? nil : self.slots[self.head]?.delivery }
    /// The number of deliveries and gaps.
    var slotCount: Int { self.slots.count }

    init(_ deliveries: [RetainedDelivery] = []) {
        for delivery in deliveries { self.append(delivery) }
    }

    func first(for filter: [UInt8]) -> RetainedDelivery? {
        self.positions[FilterKey(filter)].flatMap { self.slots[$0.first]?.delivery }
    }

    mutating func append(_ delivery: RetainedDelivery) {
        let (key, position) = (FilterKey(delivery.filter), self.slots.count)
        if let earlier = self.positions.updateValue((position, position), forKey: key) {
            self.slots[earlier.last]?.next = position
            self.positions[key] = (earlier.first, position)
        }
        self.slots.append(Slot(delivery: delivery))
        self.count += 1
    }

    /// Moves the first delivery to a cursor, or removes it if the cursor is nil.
    mutating func advanceFirst(to cursor: RetainedCursor?) {
        guard !self.isEmpty else { return }
        if let cursor {
            self.slots[self.head]?.delivery.cursor = cursor
        } else if let slot = self.slots[self.head].take() {
            let key = FilterKey(slot.delivery.filter)
            if let next = slot.next { self.positions[key]?.first = next } else { self.positions[key] = nil }
            self.count -= 1
            self.closeGaps()
        }
    }

    /// Removes and returns the deliveries of a filter.
    @discardableResult
    mutating func remove(filter: [UInt8]) -> [RetainedDelivery] {
        var removed: [RetainedDelivery] = []
        var next = self.positions.removeValue(forKey: FilterKey(filter))?.first
        while let position = next, let slot = self.slots[position].take() {
            removed.append(slot.delivery)
            next = slot.next
        }
        self.count -= removed.count
        self.closeGaps()
        return removed
    }

    /// Exchanges the first delivery with the one at `offset`. This takes linear time unless the offset is 0.
    mutating func swapFirst(with offset: Int) {
        guard offset > 0 else { return }
        var deliveries = Array(self)
        deliveries.swapAt(0, offset)
        self = RetainedDeliveries(deliveries)
    }

    /// Changes every delivery. `body` must keep the filter.
    mutating func updateAll(_ body: (inout RetainedDelivery) -> Void) {
        for position in self.head..<self.slots.count {
            guard var slot = self.slots[position] else { continue }
            body(&slot.delivery)
            self.slots[position] = slot
        }
    }

    private mutating func closeGaps() {
        guard self.count > self.slots.count / 4 else {
            self = RetainedDeliveries(Array(self))
            return
        }
        while self.slots[self.head] == nil { self.head += 1 }
    }
}

extension RetainedDeliveries: Sequence, ExpressibleByArrayLiteral {
    init(arrayLiteral deliveries: RetainedDelivery...) {
        self.init(deliveries)
    }

    func makeIterator() -> some IteratorProtocol<RetainedDelivery> {
        self.slots[self.head...].lazy.compactMap { $0?.delivery }.makeIterator()
    }
}

extension RetainedDeliveries: MostlyIdle {
    static var idle: RetainedDeliveries { RetainedDeliveries() }
    var isIdle: Bool { self.isEmpty }
}
