/// A set of packet identifiers, such as those of a client's unreleased QoS 2 messages. [MQTT-4.3.3-10]
///
/// It is a bitmap in sixteen pages, which are allocated on demand. Operations take constant time, and a client that
/// does not use QoS 2 costs no memory.
struct PacketIDSet: Sendable {
    private static let wordsPerPage = 64
    private var pages: [[UInt64]] = []
    private(set) var count = 0

    /// Adds an identifier. Returns true if it was not already in the set.
    mutating func insert(_ packetID: UInt16) -> Bool {
        if self.pages.isEmpty { self.pages = Array(repeating: [], count: 16) }
        let (page, word, bit) = Self.position(packetID)
        if self.pages[page].isEmpty { self.pages[page] = Array(repeating: 0, count: Self.wordsPerPage) }
        guard self.pages[page][word] & bit == 0 else { return false }
        self.pages[page][word] |= bit
        self.count += 1
        return true
    }

    /// Removes an identifier. Returns true if it was in the set.
    mutating func remove(_ packetID: UInt16) -> Bool {
        guard self.contains(packetID) else { return false }
        let (page, word, bit) = Self.position(packetID)
        self.pages[page][word] &= ~bit
        self.count -= 1
        return true
    }

    mutating func formUnion(_ other: PacketIDSet) {
        for packetID in other.all { _ = self.insert(packetID) }
    }

    /// All identifiers in the set, in rising order.
    var all: [UInt16] {
        guard self.count > 0 else { return [] }
        var all: [UInt16] = []
        all.reserveCapacity(self.count)
        for (page, words) in self.pages.enumerated() {
            for (word, var bits) in words.enumerated() {
                while bits != 0 {
                    all.append(UInt16(page << 12 | word << 6 | bits.trailingZeroBitCount))
                    bits &= bits - 1
                }
            }
        }
        // 0 is not a packet identifier, but stands for a message without one.
        if all.first == 0 { all.removeFirst() }
        return all
    }

    func contains(_ packetID: UInt16) -> Bool {
        let (page, word, bit) = Self.position(packetID)
        return self.count > 0 && !self.pages[page].isEmpty && self.pages[page][word] & bit != 0
    }

    private static func position(_ packetID: UInt16) -> (page: Int, word: Int, bit: UInt64) {
        (Int(packetID >> 12), Int(packetID >> 6) & 63, 1 << UInt64(packetID & 63))
    }
}
