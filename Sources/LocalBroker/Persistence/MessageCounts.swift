/// The number of deliveries that refer to each stored message, in a few bits per message.
///
/// A message number consists of a sequence number and, in its lowest six bits, a shard. The counts of 64 consecutive
/// messages of a shard share their dictionary entries, one for each digit position.
///
/// Counts are in bijective base 2, whose digits are 1 and 2. As there is no zero digit, a count ends at the first
/// position without a digit, and an update visits at most two positions on average.
struct MessageCounts: Sendable {
    /// One digit position of 64 counts.
    private struct Digits: Sendable {
        var present: UInt64 = 0
        var twos: UInt64 = 0

        /// Turns a 1 into a 2, and anything else into a 1. Returns the previous digit, or 0 if there was none.
        mutating func increment(_ bit: UInt64) -> Int {
            guard self.present & bit != 0 else {
                self.present |= bit
                return 0
            }
            self.twos ^= bit
            return self.twos & bit != 0 ? 1 : 2
        }
    }

    private typealias Table = [UInt64: Digits]

    private var table: Table = [:]

    var entryCount: Int { self.table.count }

    /// Counts a delivery. Returns true if the message had none.
    @discardableResult
    mutating func add(_ message: UInt64) -> Bool {
        let bit: UInt64 = Self.bit(of: message)
        var position: UInt64 = 0
        while true {
            let previous: Int = self.table[Self.key(of: message, at: position), default: Digits()].increment(bit)
            guard previous == 2 else { return previous == 0 && position == 0 }
            position += 1
        }
    }

    /// Removes a delivery that was counted. Returns true if it was the message's last.
    mutating func remove(_ message: UInt64) -> Bool {
        guard var index = self.findDigit(of: message, at: 0) else {
            preconditionFailure("a delivery of message \(message) was deleted that is not stored")
        }
        let bit: UInt64 = Self.bit(of: message)
        var position: UInt64 = 0
        while self.table.values[index].twos & bit == 0 {
            guard let next = self.findDigit(of: message, at: position + 1) else {
                self.table.values[index].present &= ~bit
                if self.table.values[index].present == 0 { _ = self.table.remove(at: index) }
                return position == 0
            }
            self.table.values[index].twos |= bit
            index = next
            position += 1
        }
        self.table.values[index].twos &= ~bit
        return false
    }

    private func findDigit(of message: UInt64, at position: UInt64) -> Table.Index? {
        guard let index = self.table.index(forKey: Self.key(of: message, at: position)) else { return nil }
        let present: UInt64 = self.table.values[index].present
        return present & Self.bit(of: message) == 0 ? nil : index
    }

    private static func bit(of message: UInt64) -> UInt64 {
        let offset: UInt64 = (message >> 6) & 63
        return 1 << offset
    }

    /// The table key is the message number, with the digit position in place of the six bits that `bit` uses.
    private static func key(of message: UInt64, at position: UInt64) -> UInt64 {
        let mask: UInt64 = 0xFC0
        return (message & ~mask) | (position << 6)
    }
}
