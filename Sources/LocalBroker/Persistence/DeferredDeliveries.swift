import NIOCore

/// QoS 1 messages that were just sent to connected clients and are not stored yet. A value without IO or clock.
///
/// A nearby client acknowledges a message sooner than a disk or a replica could store it. There is then nothing to
/// store, and the publisher can be acknowledged. Storing is therefore deferred briefly, and the publisher waits for the
/// subscriber's acknowledgement or the write, whichever comes first.
struct DeferredDeliveries<Waiter> {
    private struct Item {
        let delivery: Stored.Delivery
        /// The position of its record, as an offset into all bytes that were ever appended to `records`.
        let record: Range<Int>
        var isOver = false
    }

    private struct Tick {
        /// How many deliveries had been added in total when the tick ended.
        let end: Int
        let due: NIODeadline
        let timerDue: NIODeadline
        let waiter: Waiter?
    }

    /// Each deferred delivery extends the wait by about the time that it takes to store and replicate it.
    static var delayOfEach: TimeAmount { .microseconds(10) }
    static var delayMax: TimeAmount { .milliseconds(20) }
    /// After this many timely acknowledgements, the timer is set for `delayMax`, and late deliveries are detected at
    /// the end of ticks that run anyway. The timer would otherwise wake the loop needlessly every few messages.
    static var steadyCount: Int { 16 }
    static var bytesMax: Int { 4 << 20 }
    /// The most deliveries of one message that are deferred, because they are searched linearly.
    static var receiversMax: Int { 16 }

    /// The deferred deliveries, ordered by message number.
    private var items: [Item] = []
    /// The index of the first unfinished item, and how many items have been removed from the array.
    private var head = 0
    private var removed = 0
    /// The items' records, and how many bytes were removed before them. One buffer saves an allocation for each
    /// message.
    private var records = ByteBuffer()
    private var removedBytes = 0
    /// The index of the item that is likely to be acknowledged next, because acknowledgements mostly arrive in order.
    private var likelyNext = 0
    private var ticks = CircularBuffer<Tick>(initialCapacity: 1)
    /// How many deliveries were acknowledged in time since the last late one.
    private var inTime = 0

    var isEmpty: Bool { self.items.isEmpty && self.ticks.isEmpty }

    /// When to call `takeLate` if no tick does so before.
    var timerDue: NIODeadline? { self.ticks.first?.timerDue }

    /// False if no delivery of this message is deferred.
    func mayHold(_ message: UInt64) -> Bool {
        self.head < self.items.count && self.items[self.head].delivery.message <= message
            && message <= self.items[self.items.count - 1].delivery.message
    }

    /// - Parameter write: appends the message's record.
    /// - Returns: false if the delivery must be stored at once.
    @inline(__always)
    mutating func add(_ delivery: Stored.Delivery, _ write: (inout ByteBuffer) -> Void) -> Bool {
        let count = self.items.count
        guard self.records.writerIndex + Int(delivery.size) <= Self.bytesMax,
            count == 0 || self.items[count - 1].delivery.message <= delivery.message,
            count < Self.receiversMax || self.items[count - Self.receiversMax].delivery.message < delivery.message
        else { return false }
        let start = self.removedBytes + self.records.writerIndex
        write(&self.records)
        self.items.append(Item(delivery: delivery, record: start..<self.removedBytes + self.records.writerIndex))
        return true
    }

    /// Marks a delivery as acknowledged or dropped.
    ///
    /// - Returns: false if it is not deferred, so that it must be deleted from storage.
    mutating func finish(session: UInt64, message: UInt64) -> Bool {
        var index = self.likelyNext
        if index >= self.items.count || self.items[index].delivery.message != message
            || self.items[index].delivery.session != session
        {
            index = SortedList<Item>.partition(self.head..<self.items.count) {
                self.items[$0].delivery.message < message
            }
        }
        while index < self.items.count, self.items[index].delivery.message == message {
            if self.items[index].delivery.session == session, !self.items[index].isOver {
                self.items[index].isOver = true
                self.likelyNext = index + 1
                self.inTime += 1
                return true
            }
            index += 1
        }
        return false
    }

    /// - Parameters:
    ///   - waiter: waits for all deliveries so far.
    ///   - allowance: how long the clients may take to acknowledge a single message.
    mutating func endTick(_ waiter: Waiter?, allowance: TimeAmount, now: NIODeadline) {
        let end = self.removed + self.items.count
        guard waiter != nil || end > self.ticks.last?.end ?? self.removed + self.head else { return }
        let delay: TimeAmount = min(allowance + Self.delayOfEach * (self.items.count - self.head), Self.delayMax)
        let timerDelay: TimeAmount = self.inTime < Self.steadyCount ? delay : Self.delayMax
        self.ticks.append(Tick(end: end, due: now + delay, timerDue: now + timerDelay, waiter: waiter))
    }

    /// Removes and returns the next waiter whose deliveries are all finished.
    mutating func takeSatisfied() -> Waiter? {
        while self.head < self.items.count, self.items[self.head].isOver { self.head += 1 }
        self.compact()
        while let tick = self.ticks.first, tick.end <= self.removed + self.head {
            self.ticks.removeFirst()
            if let waiter = tick.waiter { return waiter }
        }
        return nil
    }

    /// Removes the deliveries whose deferral has expired, and appends them to `entries` for storing.
    mutating func takeLate(now: NIODeadline, _ entries: inout [JournalEntry], _ waiters: inout [Waiter]) {
        let before = entries.count
        while let tick = self.ticks.first, tick.due <= now {
            self.ticks.removeFirst()
            self.take(upTo: tick.end - self.removed, &entries)
            if let waiter = tick.waiter { waiters.append(waiter) }
        }
        if entries.count > before { self.inTime = 0 }
    }

    /// Removes all deliveries, and appends the unfinished ones to `entries` for storing.
    mutating func takeAll(_ entries: inout [JournalEntry], _ waiters: inout [Waiter]) {
        self.take(upTo: self.items.count, &entries)
        while let tick = self.ticks.popFirst() {
            if let waiter = tick.waiter { waiters.append(waiter) }
        }
    }

    private mutating func take(upTo end: Int, _ entries: inout [JournalEntry]) {
        while self.head < end {
            let item = self.items[self.head]
            if !item.isOver {
                guard
                    let record = self.records.getBytes(
                        at: item.record.lowerBound - self.removedBytes,
                        length: item.record.count
                    )
                else { preconditionFailure("the record of message \(item.delivery.message) was removed too early") }
                entries.append(.enqueue(item.delivery, record: record))
                self.items[self.head].isOver = true
            }
            self.head += 1
        }
        self.compact()
    }

    private mutating func compact() {
        guard self.head > self.items.count / 2 else { return }
        let end = self.items[self.head - 1].record.upperBound
        self.records.moveReaderIndex(to: end - self.removedBytes)
        self.records.discardReadBytes()
        self.removedBytes = end
        self.items.removeFirst(self.head)
        self.removed += self.head
        self.likelyNext = max(0, self.likelyNext - self.head)
        self.head = 0
    }
}
