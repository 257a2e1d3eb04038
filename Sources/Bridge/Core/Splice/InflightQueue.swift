import DequeModule
import NIOCore
import Protocol

/// Packets that await a response, in the order in which they were sent. Topics are kept for reporting rejections.
struct InflightQueue {
    struct Entry {
        let packetID: UInt16
        /// The next packet of the handshake; nil when it is finished.
        var awaits: AckKind?
        /// The QoS at the source.
        var qos: QoS = .exactlyOnce
        var size: Int = 0
        var payloadBytes: Int = 0
        /// The position in the remote output after the packet that awaits a response.
        var outputEnd: Int64 = 0
        var topicPosition: Int64 = 0
        var topicBytes: Int = 0

        var identity: PoisonSearch.Identity {
            PoisonSearch.Identity(packetID: self.packetID, payloadBytes: self.payloadBytes)
        }
    }

    private(set) var entries: Deque<Entry> = []
    private var topics: ByteBuffer = ByteBuffer()
    private var removedTopicBytes: Int64 = 0
    private var removedEntries: Int = 0
    /// Whether the packet identifiers are consecutive. If so, an entry is found by its distance from the first, and
    /// `positions` is not needed.
    private var isConsecutive: Bool = true
    /// The index of each identifier's oldest unfinished entry, plus `removedEntries`.
    private var positions: [UInt16: Int] = [:]
    /// The number of unfinished entries that share an identifier with an older one.
    private var repeatedEntries: Int = 0

    mutating func append(_ entry: Entry) {
        let index: Int = self.entries.count
        if index == 0 {
            self.isConsecutive = true
        } else if self.isConsecutive, self.distance(to: entry.packetID) != index {
            self.isConsecutive = false
            for older in 0..<index { self.addPosition(of: older) }
        }
        self.entries.append(entry)
        if !self.isConsecutive { self.addPosition(of: index) }
    }

    /// How many bytes of each topic are kept. Longer topics are truncated.
    static let topicBytesMax: Int = 256

    func topic(of entry: Entry) -> [UInt8] {
        Array(
            self.topics.readableBytesView.dropFirst(Int(entry.topicPosition - self.removedTopicBytes)).prefix(
                entry.topicBytes
            )
        )
    }

    mutating func append(_ entry: Entry, topic: Range<Int>, in bytes: RawSpan) {
        var entry: Entry = entry
        entry.topicPosition = self.removedTopicBytes + Int64(self.topics.readableBytes)
        entry.topicBytes = min(topic.count, Self.topicBytesMax)
        self.topics.writeRange(topic.lowerBound..<topic.lowerBound + entry.topicBytes, of: bytes)
        self.append(entry)
    }

    /// Finds the oldest unfinished entry with this identifier, in constant time.
    func index(of packetID: UInt16) -> Int? {
        guard !self.entries.isEmpty else { return nil }
        guard self.isConsecutive else { return self.positions[packetID].map { $0 &- self.removedEntries } }
        let index: Int = self.distance(to: packetID)
        guard index < self.entries.count, self.entries[index].packetID == packetID else { return nil }
        return self.entries[index].awaits == nil ? nil : index
    }

    /// - Parameter index: a result of `index(of:)`.
    mutating func advance(_ index: Int, to next: AckKind?, outputEnd: Int64 = 0) {
        self.entries[index].awaits = next
        self.entries[index].outputEnd = outputEnd
        if next == nil, !self.isConsecutive { self.removePosition(of: index) }
    }

    /// Removes the oldest entry if it is finished, and returns its identifier.
    mutating func popFinished() -> UInt16? {
        guard let first = self.entries.first, first.awaits == nil else { return nil }
        self.entries.removeFirst()
        self.removedEntries &+= 1
        self.removedTopicBytes += Int64(first.topicBytes)
        self.topics.moveReaderIndex(forwardBy: first.topicBytes)
        self.topics.reclaimReadBytes()
        return first.packetID
    }

    /// Reports the rejection of an entry that has a topic.
    func reject(_ entry: Entry, reason: @autoclosure () -> String, _ effects: inout SpliceEffects) {
        let topics: ByteBuffer = self.topics
        let bytes: RawSpan = topics.readableBytesSpan
        let start: Int = Int(entry.topicPosition - self.removedTopicBytes)
        effects.reject(topic: bytes.extracting(start..<start + entry.topicBytes), size: entry.size, reason: reason())
    }

    private func distance(to packetID: UInt16) -> Int {
        (Int(packetID) - Int(self.entries[0].packetID) + 65_535) % 65_535
    }

    private mutating func addPosition(of index: Int) {
        let entry: Entry = self.entries[index]
        guard entry.awaits != nil else { return }
        if self.positions[entry.packetID] == nil {
            self.positions[entry.packetID] = index &+ self.removedEntries
        } else {
            self.repeatedEntries += 1
        }
    }

    private mutating func removePosition(of index: Int) {
        let packetID: UInt16 = self.entries[index].packetID
        self.positions[packetID] = nil
        guard self.repeatedEntries > 0,
            let next: Int = self.entries.firstIndex(where: { $0.packetID == packetID && $0.awaits != nil })
        else { return }
        self.repeatedEntries -= 1
        self.addPosition(of: next)
    }
}
