import DunlinClusterCore
import LocalBroker
import NIOCore
import Protocol

/// Reads the retained messages of some buckets of the store, a few at a time.
///
/// A peer inserts messages much faster in topic order, in memory and on disk, so buckets are read in groups by one pass
/// over all topics. Groups are small enough for a transfer to progress over a link that keeps breaking, because the
/// next request omits the completed buckets.
final class BucketSource: RetainedSource {
    /// How many entries are read at a time.
    private static let entriesMax = 64
    /// The number of buckets that one pass over all topics reads. Fewer buckets are not worth a pass, and are read one
    /// by one.
    private static let groupSize: Int = 32
    /// How many topics a pass examines at a time.
    private static let passStep: Int = 256

    private let store: RetainedStore
    private var buckets: ArraySlice<Int>
    private var cursor = RetainedBucketCursor.start
    private var topicCursor: RetainedCursor = .start
    private var entries: ArraySlice<RetainedEntry> = []

    init(store: RetainedStore, buckets: [Int]) {
        self.store = store
        self.buckets = buckets[...]
    }

    func next(bytesMax: Int, recordBytesMax: Int) -> RetainedPart {
        var part = RetainedPart(count: 0, records: ByteBuffer(), isLast: false)
        while part.records.readableBytes < bytesMax {
            guard let entry = self.entries.popFirst() ?? self.refill() else {
                part.isLast = true
                break
            }
            Self.append(entry, to: &part, recordBytesMax: recordBytesMax)
        }
        return part
    }

    private func refill() -> RetainedEntry? {
        while self.buckets.count >= Self.groupSize, self.entries.isEmpty {
            let group: ArraySlice<Int> = self.buckets.prefix(Self.groupSize)
            let chunk: RetainedChunk<RetainedCursor> = self.store.entries(from: self.topicCursor, limit: Self.passStep)
            self.entries = chunk.entries.filter { group.contains($0.bucket) }[...]
            self.topicCursor = chunk.next ?? .start
            if chunk.next == nil { self.buckets = self.buckets.dropFirst(Self.groupSize) }
        }
        while let bucket = self.buckets.first, self.entries.isEmpty {
            let chunk = self.store.entries(inBucket: bucket, from: self.cursor, limit: Self.entriesMax)
            self.entries = chunk.entries[...]
            if let next = chunk.next {
                self.cursor = next
            } else {
                self.buckets = self.buckets.dropFirst()
                self.cursor = .start
            }
        }
        return self.entries.popFirst()
    }

    private static func append(_ entry: RetainedEntry, to part: inout RetainedPart, recordBytesMax: Int) {
        guard entry.recordCount <= recordBytesMax else { return }
        part.count += 1
        let expiry = entry.expiryMilliseconds
        guard entry.isTombstone else {
            return entry.withRecord { record in
                guard let expiry, var message = MessageRecord.read(record) else {
                    part.records.writeLinkInteger(UInt64(entry.recordCount))
                    part.records.writeBytes(record)
                    return
                }
                message.expiry = expiry
                MessageRecord.appendWithLength(message, qos: message.qos, to: &part.records)
            }
        }
        entry.withTopic { topic in
            let empty = UnsafeRawBufferPointer(start: nil, count: 0)
            let message = MessageView(
                topic: topic,
                properties: empty,
                payload: empty,
                qos: .atMostOnce,
                retain: true,
                expiry: expiry ?? 0,
                stamp: entry.stamp.rawValue
            )
            MessageRecord.appendWithLength(message, qos: .atMostOnce, to: &part.records)
        }
    }
}

@available(*, unavailable)
extension BucketSource: Sendable {}
