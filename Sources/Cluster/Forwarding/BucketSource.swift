import DunlinClusterCore
import LocalBroker
import NIOCore
import Protocol

/// Reads the retained messages of some buckets of the store, a few at a time.
final class BucketSource: RetainedSource {
    /// How many entries are read at a time.
    private static let entriesMax = 64

    private let store: RetainedStore
    private var buckets: ArraySlice<Int>
    private var cursor = RetainedBucketCursor.start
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
