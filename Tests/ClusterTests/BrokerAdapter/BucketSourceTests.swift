import NIOCore
import Testing

@testable import Cluster
@testable import LocalBroker

@Suite("Reading the retained messages that a peer lacks")
struct BucketSourceTests {
    @Test(
        "syncing retained messages reads each message in the hash buckets that the peer requested exactly once",
        arguments: [0, 1, 31, 32, 33, 100, 256]
    )
    func requestedBuckets(count: Int) {
        let store = RetainedStore()
        for number in 0..<2_000 {
            Array("state/\(number)".utf8).withUnsafeBytes { topic in
                // A record without an expiry is never parsed, so the topic's bytes can serve as the record.
                _ = store.apply(
                    topic: topic,
                    record: topic,
                    stamp: HybridTimestamp(rawValue: 1),
                    expiryMilliseconds: nil,
                    isTombstone: false,
                    origin: .client,
                    nowMilliseconds: 0
                )
            }
        }
        let buckets = (0..<count).map { $0 * 7 % 256 }.sorted()
        let source = BucketSource(store: store, buckets: buckets)
        var topics: [[UInt8]] = []
        var isLast = false
        while !isLast {
            var part = source.next(bytesMax: 500, recordBytesMax: 100)
            while let length = part.records.readInteger(as: UInt8.self) {
                topics.append(part.records.readBytes(length: Int(length)) ?? [])
            }
            isLast = part.isLast
        }
        let expected = buckets.flatMap { store.entries(inBucket: $0, limit: .max).entries.map(\.topic) }
        #expect(topics.count == expected.count)
        #expect(Set(topics) == Set(expected))
    }
}
