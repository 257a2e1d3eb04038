import DequeModule
import NIOCore
import Protocol

/// Packets that await an answer, in the order in which they were sent. Topics are kept for reporting rejections.
struct InflightQueue {
    struct Entry {
        let packetID: UInt16
        /// The next packet of the handshake; nil when it is finished.
        var awaits: AckKind?
        /// The QoS at the source.
        var qos: QoS = .exactlyOnce
        var size: Int = 0
        var payloadBytes: Int = 0
        /// The position in the remote output after the packet that awaits an answer.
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

    mutating func append(_ entry: Entry) {
        self.entries.append(entry)
    }

    mutating func append(_ entry: Entry, topic: Range<Int>, in bytes: RawSpan) {
        var entry: Entry = entry
        entry.topicPosition = self.removedTopicBytes + Int64(self.topics.readableBytes)
        entry.topicBytes = min(topic.count, 256)
        self.topics.writeRange(topic.lowerBound..<topic.lowerBound + entry.topicBytes, of: bytes)
        self.entries.append(entry)
    }

    /// Finds an unfinished entry. Identifiers are usually consecutive, which avoids a search.
    func index(of packetID: UInt16) -> Int? {
        guard let first = self.entries.first?.packetID else { return nil }
        let guess: Int = (Int(packetID) - Int(first) + 65_535) % 65_535
        if guess < self.entries.count, self.entries[guess].packetID == packetID, self.entries[guess].awaits != nil {
            return guess
        }
        return self.entries.firstIndex { $0.packetID == packetID && $0.awaits != nil }
    }

    mutating func advance(_ index: Int, to next: AckKind?, outputEnd: Int64 = 0) {
        self.entries[index].awaits = next
        self.entries[index].outputEnd = outputEnd
    }

    /// Removes the oldest entry if it is finished, and returns its identifier.
    mutating func popFinished() -> UInt16? {
        guard let first = self.entries.first, first.awaits == nil else { return nil }
        self.entries.removeFirst()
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
}
