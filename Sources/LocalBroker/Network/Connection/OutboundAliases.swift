#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// The topic aliases that the broker uses with a client that accepts them. [MQTT-3.1.2-26], [MQTT-3.1.2-27]
///
/// This is a direct-mapped cache: a topic's hash selects the only alias that it can have. A free alias is assigned at
/// once. One that is in use is reassigned only to a topic that maps to it twice in a row, so that rare topics do not
/// evict frequent ones. A lookup is one hash and one comparison, however many topics there are.
struct OutboundAliases {
    enum Choice: Equatable {
        /// Send the topic alone.
        case none
        /// Send the topic with its new alias. Call `commit` when that is done.
        case new(UInt16)
        /// Send the alias alone.
        case known(UInt16)
    }

    private struct Slot {
        var topic: [UInt8] = []
        var candidate: UInt64 = 0
    }

    /// For shorter topics an alias saves nothing; longer ones would cost much memory.
    static let topicBytes = 4...1024

    private var slots: [Slot]

    /// - Precondition: `count` > 0.
    init(count: Int) {
        self.slots = Array(repeating: Slot(), count: count)
    }

    /// Decides whether the next message with this topic carries the topic, its alias, or both.
    mutating func choose(_ topic: UnsafeRawBufferPointer) -> Choice {
        guard Self.topicBytes.contains(topic.count) else { return .none }
        let hash = Self.hash(topic)
        let index = Int(hash % UInt64(self.slots.count))
        let alias = UInt16(index + 1)
        if self.slots[index].topic.isEmpty { return .new(alias) }
        if Self.isEqual(self.slots[index].topic, topic) {
            self.slots[index].candidate = 0
            return .known(alias)
        }
        if self.slots[index].candidate == hash { return .new(alias) }
        self.slots[index].candidate = hash
        return .none
    }

    /// The client was sent the topic with its new alias.
    mutating func commit(_ alias: UInt16, _ topic: UnsafeRawBufferPointer) {
        self.slots[Int(alias) - 1] = Slot(topic: Array(topic))
    }

    private static func isEqual(_ known: [UInt8], _ topic: UnsafeRawBufferPointer) -> Bool {
        guard known.count == topic.count, let base = topic.baseAddress else { return false }
        return known.withUnsafeBytes { $0.baseAddress.map { memcmp($0, base, topic.count) == 0 } ?? false }
    }

    private static func hash(_ topic: UnsafeRawBufferPointer) -> UInt64 {
        var hash: UInt64 = 0xcbf2_9ce4_8422_2325
        for byte in topic { hash = (hash ^ UInt64(byte)) &* 0x0000_0100_0000_01b3 }
        // Without this, the low bits would depend only on the low bits of the topic's bytes.
        return hash ^ hash >> 32
    }
}
