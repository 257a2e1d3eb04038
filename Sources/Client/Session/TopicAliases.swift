import Protocol

#if canImport(Glibc)
import Glibc
#elseif canImport(Darwin)
import Darwin
#endif

/// The topic aliases that the client has assigned on one connection. (MQTT 5, section 3.3.2.3.4)
struct TopicAliases {
    /// The most bytes that an alias adds to a packet: three for the property, and one each for a longer Property Length
    /// and Remaining Length.
    static let overheadBytesMax: Int = 5
    /// The shortest topic that gets an alias. An alias saves almost nothing on shorter ones.
    private static let topicBytesMin = 8
    /// Bounds the memory for aliases, even if the server allows more.
    private static let countMax = 256

    private let maximum: Int
    /// Keyed by the topic's bytes, because Swift equates strings that MQTT distinguishes.
    private var numbers: [[UInt8]: UInt16] = [:]
    /// Caches the last topic and its alias, because consecutive messages often have the same topic.
    private var lastTopic: [UInt8] = []
    private var lastNumber: UInt16 = 0

    init(maximum: UInt16) {
        self.maximum = min(Int(maximum), Self.countMax)
    }

    /// The topic's alias, and whether the server already knows it; nil if the topic gets no alias.
    mutating func alias(of topic: UnsafeRawBufferPointer) -> (number: UInt16, isKnown: Bool)? {
        guard self.maximum > 0, topic.count >= Self.topicBytesMin, let base = topic.baseAddress else { return nil }
        let isLast =
            self.lastTopic.count == topic.count
            && self.lastTopic.withUnsafeBytes { $0.baseAddress.map { memcmp($0, base, topic.count) == 0 } ?? false }
        if isLast { return (self.lastNumber, true) }
        let key = [UInt8](topic)
        let known = self.numbers[key]
        guard let number = known ?? (self.numbers.count < self.maximum ? UInt16(self.numbers.count + 1) : nil) else {
            return nil
        }
        self.numbers[key] = number
        (self.lastTopic, self.lastNumber) = (key, number)
        return (number, known != nil)
    }
}
