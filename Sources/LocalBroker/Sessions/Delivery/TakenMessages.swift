/// Remembers the latest QoS 2 messages from peers. If a publisher's node fails, the publisher may retransmit a message
/// that has already arrived here.
struct TakenMessages: Sendable {
    /// How many messages are remembered. This covers the few seconds until a publisher is acknowledged, unless its node
    /// has more messages than this in flight.
    static let countMax = 65_536

    private struct Key: Hashable {
        var node: UInt64
        var publisher: UInt64
        var packetID: UInt16
    }

    private struct Entry {
        var key: Key
        var batch: UInt64
    }

    /// The remembered messages. Once it has `countMax` entries, the array is used as a ring buffer.
    private var entries: [Entry] = []
    /// How many messages have arrived in total. Each message's number is the count after its arrival.
    private(set) var count: UInt64 = 0
    /// The number of the last message for each key. It is built on demand, because nothing is looked up until a node
    /// fails.
    private var numbers: [Key: UInt64] = [:]
    private var indexedCount: UInt64 = 0

    mutating func note(_ origin: MessageOrigin) {
        let key = Key(node: origin.node, publisher: origin.publisher, packetID: origin.packetID)
        let entry = Entry(key: key, batch: origin.batch)
        if self.entries.count < Self.countMax {
            self.entries.append(entry)
        } else {
            self.entries[Int(self.count % UInt64(Self.countMax))] = entry
        }
        self.count += 1
    }

    /// The number of the original of a retransmitted message; 0 if it never arrived, or has been forgotten.
    mutating func number(of earlier: MessageOrigin.Earlier, publisher: UInt64, packetID: UInt16) -> UInt64 {
        self.index()
        let key = Key(node: earlier.node, publisher: publisher, packetID: packetID)
        guard let number = self.numbers[key], let entry = self.entry(number), entry.batch >= earlier.batch else {
            return 0
        }
        return number
    }

    private func entry(_ number: UInt64) -> Entry? {
        let first = self.count - UInt64(self.entries.count) + 1
        guard number >= first else { return nil }
        return self.entries[Int((number - 1) % UInt64(Self.countMax))]
    }

    private mutating func index() {
        if self.numbers.count > 2 * Self.countMax {
            self.numbers = [:]
            self.indexedCount = 0
        }
        let first = max(self.indexedCount, self.count - UInt64(self.entries.count)) + 1
        guard first <= self.count else { return }
        for number in first...self.count {
            guard let entry = self.entry(number) else { continue }
            self.numbers[entry.key] = number
        }
        self.indexedCount = self.count
    }
}
