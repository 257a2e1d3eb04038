import NIOCore
import Protocol

/// Consecutive messages of a `ReplaySnapshot`, with an index by topic. Immutable, so it is read without a lock.
///
/// The pointers that it provides refer to its own bytes, and are valid only during the call.
final class ReplaySegment: Sendable {
    struct Item: Sendable {
        /// When the message was accepted, on this node's clock.
        let time: UInt64
        /// The hash of the publisher's client ID.
        let publisher: UInt64
        /// The number of the node that accepted the message.
        let source: UInt16
        fileprivate let record: Range<UInt32>
    }

    /// Collects the messages of a segment.
    struct Builder {
        private static let countMax: Int = 8_192
        private static let bytesMax: Int = 1 << 20

        fileprivate var bytes: ByteBuffer = ByteBuffer()
        fileprivate var items: [Item] = []

        init() {}

        /// Begins with the messages of a segment.
        init(_ segment: ReplaySegment) {
            (self.bytes, self.items) = (segment.bytes, segment.items)
        }

        var count: Int { self.items.count }

        /// An empty builder has room for a message of any size.
        func hasRoom(for bytes: Int, count: Int = 1) -> Bool {
            self.items.isEmpty
                || self.items.count + count <= Self.countMax && self.bytes.readableBytes + bytes <= Self.bytesMax
        }

        mutating func append(_ message: MessageView, time: UInt64, publisher: UInt64, source: UInt16) {
            let start = UInt32(self.bytes.writerIndex)
            MessageRecord.append(message, qos: message.qos, to: &self.bytes)
            let record = start..<UInt32(self.bytes.writerIndex)
            self.items.append(Item(time: time, publisher: publisher, source: source, record: record))
        }

        /// Returns the messages of `earlier` followed by these; nil if they do not fit into one segment.
        func following(_ earlier: ReplaySegment) -> Builder? {
            var joined = Builder(earlier)
            guard joined.hasRoom(for: self.bytes.readableBytes, count: self.count) else { return nil }
            let shift = UInt32(joined.bytes.writerIndex)
            joined.bytes.writeImmutableBuffer(self.bytes)
            joined.items += self.items.lazy.map {
                let record = $0.record.lowerBound + shift..<$0.record.upperBound + shift
                return Item(time: $0.time, publisher: $0.publisher, source: $0.source, record: record)
            }
            return joined
        }
    }

    /// The place of a message's topic in `bytes`.
    private struct Key: Sendable {
        var offset: UInt32
        var length: UInt16
        var item: UInt16

        func topic(in bytes: UnsafeRawBufferPointer) -> UnsafeRawBufferPointer {
            UnsafeRawBufferPointer(rebasing: bytes[Int(self.offset)..<Int(self.offset) + Int(self.length)])
        }
    }

    let items: [Item]
    let latestTime: UInt64
    /// The memory that the segment uses.
    let byteCount: Int
    private let bytes: ByteBuffer
    /// One key for each message, in the order of the topics.
    private let keys: [Key]
    private let reservation: ReplayBudget.Reservation

    init(_ builder: Builder, budget: ReplayBudget) {
        (self.bytes, self.items) = (builder.bytes, builder.items)
        self.latestTime = builder.items.reduce(0) { max($0, $1.time) }
        self.keys = builder.bytes.withUnsafeReadableBytes { bytes in
            var keys = builder.items.enumerated().compactMap { index, item -> Key? in
                guard let topic = Self.message(item, in: bytes)?.topic, let start = topic.baseAddress,
                    let base = bytes.baseAddress
                else { return nil }
                return Key(offset: UInt32(start - base), length: UInt16(topic.count), item: UInt16(index))
            }
            keys.sort { TopicOrder.precedes($0.topic(in: bytes), $1.topic(in: bytes)) }
            return keys
        }
        self.byteCount =
            builder.bytes.storageCapacity + builder.items.capacity * MemoryLayout<Item>.stride
            + self.keys.capacity * MemoryLayout<Key>.stride
        self.reservation = ReplayBudget.Reservation(of: budget, bytes: self.byteCount)
    }

    func withMessage(at index: Int, _ body: (MessageView) -> Void) {
        self.bytes.withUnsafeReadableBytes { bytes in
            if let message = Self.message(self.items[index], in: bytes) { body(message) }
        }
    }

    /// Visits the messages that match a filter, with their indices, topic by topic. A binary search skips each run of
    /// other topics.
    func forEachMessage(matching filter: RetainedFilter, _ body: (Int, MessageView) -> Void) {
        self.bytes.withUnsafeReadableBytes { bytes in
            var position = self.position(of: filter.firstKey, from: 0, in: bytes)
            while position < self.keys.count {
                let key = self.keys[position]
                switch filter.evaluate(key.topic(in: bytes)) {
                case .match:
                    if let message = Self.message(self.items[Int(key.item)], in: bytes) { body(Int(key.item), message) }
                    position += 1
                case .skip(let topic): position = self.position(of: topic, from: position + 1, in: bytes)
                case .end: return
                }
            }
        }
    }

    private func position(of topic: [UInt8], from start: Int, in bytes: UnsafeRawBufferPointer) -> Int {
        topic.withUnsafeBytes { topic in
            SortedList<Key>.partition(start..<self.keys.count) {
                TopicOrder.precedes(self.keys[$0].topic(in: bytes), topic)
            }
        }
    }

    private static func message(_ item: Item, in bytes: UnsafeRawBufferPointer) -> MessageView? {
        MessageRecord.read(
            UnsafeRawBufferPointer(rebasing: bytes[Int(item.record.lowerBound)..<Int(item.record.upperBound)])
        )
    }
}
