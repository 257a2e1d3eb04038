/// The topics of a Sparkplug Aware server (Sparkplug 3.0, section 10.1.4). Topics are read in place.
enum Sparkplug {
    static let certificatePrefix: [UInt8] = Array("$sparkplug/certificates/".utf8)
    private static var slash: UInt8 { UInt8(ascii: "/") }

    /// Whether the topic is `spBv1.0/GROUP/NBIRTH/NODE` or `spBv1.0/GROUP/DBIRTH/NODE/DEVICE`.
    @inline(__always)
    static func isBirth(_ topic: UnsafeRawBufferPointer) -> Bool {
        // Every message is checked, so the first eight bytes, `spBv1.0/`, are compared as one number.
        topic.count > 8 && topic.loadUnaligned(as: UInt64.self).bigEndian == 0x7370_4276_312E_302F
            && Self.hasBirthLevels(topic)
    }

    private static func hasBirthLevels(_ topic: UnsafeRawBufferPointer) -> Bool {
        guard let end = topic[8...].firstIndex(of: Self.slash), end + 2 < topic.count,
            topic[end + 2] == UInt8(ascii: "B")
        else { return false }
        let levels = topic.split(separator: Self.slash, omittingEmptySubsequences: false)
        return (4...5).contains(levels.count) && !levels.contains(where: \.isEmpty)
            && levels[2].elementsEqual((levels.count == 4 ? "NBIRTH" : "DBIRTH").utf8)
    }

    /// Whether a topic or filter is below `$sparkplug`.
    static func isReserved(_ topic: some Collection<UInt8>) -> Bool {
        topic.first == UInt8(ascii: "$") && topic.prefix { $0 != Self.slash }.elementsEqual("$sparkplug".utf8)
    }

    /// Maps a certificate's topic or filter to its original below `spBv1.0`; nil if it is not below `$sparkplug`.
    static func original(of topic: some Collection<UInt8>) -> [UInt8]? {
        guard Self.isReserved(topic) else { return nil }
        let levels = topic.split(separator: Self.slash, maxSplits: 3, omittingEmptySubsequences: false)
        return Array("spBv1.0/".utf8) + (levels.count == 4 ? Array(levels[3]) : Array("#".utf8))
    }
}
