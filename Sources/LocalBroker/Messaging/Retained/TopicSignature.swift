/// A Bloom filter of a topic's levels and their positions. A filter can match a topic only if the topic's signature
/// contains that of the filter's literal levels.
///
/// The order of topics does not help a filter such as `+/+/alarm`, whose wildcards come first. Comparing signatures
/// rules out most topics without reading them.
struct TopicSignature: Sendable {
    private var bits: UInt64 = 0

    init() {}

    init(_ topic: UnsafeRawBufferPointer) {
        var (start, position) = (0, 0)
        for end in 0...topic.count where end == topic.count || topic[end] == UInt8(ascii: "/") {
            self.insert(UnsafeRawBufferPointer(rebasing: topic[start..<end]), at: position)
            (start, position) = (end + 1, position + 1)
        }
    }

    mutating func insert(_ level: UnsafeRawBufferPointer, at position: Int) {
        let hash: UInt64 = StableHash.combine(StableHash.hash(level), UInt64(position))
        self.bits |= 1 << (hash & 63) | 1 << (hash >> 6 & 63) | 1 << (hash >> 12 & 63)
    }

    func contains(_ other: TopicSignature) -> Bool { self.bits & other.bits == other.bits }
}
