import NIOCore
import Protocol

/// Records the state that a restarted process needs: the unacknowledged messages, their packet identifiers, and the
/// finished incoming QoS 2 messages.
///
/// This type performs no I/O; it produces the batches to append to each file. Files are written in sequence, and the
/// oldest is deleted once none of its messages is needed. Each file therefore begins with the identifiers that are in
/// use.
struct QueueLog {
    /// A part of a file that is written atomically: it is either valid as a whole or ignored.
    struct Batch: Sendable {
        var file: UInt64
        var bytes: ByteBuffer
        /// Files before this one are not needed any more.
        var firstNeeded: UInt64
    }

    /// The kinds of entries. The raw values are stored on disk.
    enum Entry: UInt8 {
        /// Holds the format version and the client identifier.
        case header = 0
        /// Holds the message number, the expiry time in milliseconds since 1970 (0 for none) and the PUBLISH packet.
        case message = 1
        /// Holds the message number and the packet identifier under which the message was sent.
        case sent = 2
        /// Holds the packet identifier for which the server has sent PUBREC.
        case released = 3
        /// Holds the number of a message that is no longer needed.
        case settled = 4
        /// This entry and the next two record the changes of `FinishedIdentifiers`.
        case finished = 5
        case forgotten = 6
        case allForgotten = 7
    }

    static let version: UInt8 = 1
    /// Once a file reaches this size, the next batch begins a new one.
    static let fileBytesMax = 4 << 20

    private struct File {
        var number: UInt64
        /// The lowest message number that the file can contain.
        var firstMessage: UInt64
        /// The number of messages in the file that are still needed.
        var count = 0
    }

    private struct Sent {
        var number: UInt64
        var isReleased = false
    }

    private let clientID: String
    private let fileBytesMax: Int
    /// The wall-clock time, in milliseconds since 1970, at the monotonic clock's zero. Expiry is stored as wall-clock
    /// time.
    var clockOffset: Int64
    private var files: [File]
    /// The size of the last file, including batches that are not written yet.
    private var fileBytes = 0
    private var lastNumber: UInt64
    private var sent: [UInt16: Sent] = [:]
    private var finished: Set<UInt16> = []
    /// The batch being built. It begins with space for its header.
    private var batch = ByteBuffer()

    /// - Parameter contents: the state that an earlier process left. Its files are not modified; the first batch begins
    ///   a new file.
    init(clientID: String, _ contents: QueueContents = QueueContents(), fileBytesMax: Int = Self.fileBytesMax) {
        self.clientID = clientID
        self.clockOffset = contents.clockOffset
        self.fileBytesMax = fileBytesMax
        self.lastNumber = contents.lastNumber
        self.finished = contents.finished
        self.files = contents.files.map { File(number: $0.number, firstMessage: $0.firstMessage) }
        for message in contents.inFlight {
            self.sent[message.packetID] = Sent(number: message.message.number, isReleased: message.isReleased)
            self.count(message.message.number, 1)
        }
        for message in contents.waiting { self.count(message.number, 1) }
        self.fileBytes = fileBytesMax
    }

    // MARK: Entries

    /// Assigns the message its sequence number, and logs it.
    mutating func append(_ message: inout OutgoingMessage) {
        self.begin()
        self.lastNumber += 1
        message.number = self.lastNumber
        self.count(message.number, 1)
        self.batch.writeInteger(Entry.message.rawValue)
        self.batch.writeInteger(message.number)
        self.batch.writeInteger(
            message.deadline.map { max(1, Int64($0.uptimeNanoseconds / 1_000_000) + self.clockOffset) } ?? 0
        )
        let length = self.batch.writerIndex
        self.batch.writeInteger(UInt32(0))
        Self.write(message.message, into: &self.batch)
        self.batch.setInteger(UInt32(self.batch.writerIndex - length - 4), at: length)
    }

    private static func write(_ message: Message, into buffer: inout ByteBuffer) {
        var properties = ByteBuffer()
        // A message whose properties cannot be encoded fails later, when it is sent.
        if message.hasProperties { try? message.properties.encodeForwarded(into: &properties) }
        var topic = message.topic
        topic.withUTF8 { topic in
            properties.withUnsafeReadableBytes { properties in
                message.payload.withUnsafeReadableBytes { payload in
                    _ = PublishHeader(version: .v5, qos: message.qos, retain: message.retain, packetID: 1).encode(
                        topic: UnsafeRawBufferPointer(topic),
                        properties: properties,
                        payload: payload,
                        into: &buffer
                    )
                }
            }
        }
    }

    mutating func willSend(_ message: OutgoingMessage, packetID: UInt16) {
        self.begin()
        self.sent[packetID] = Sent(number: message.number)
        self.batch.writeMultipleIntegers(Entry.sent.rawValue, message.number, packetID)
    }

    mutating func released(packetID: UInt16) {
        self.begin()
        self.sent[packetID]?.isReleased = true
        self.batch.writeMultipleIntegers(Entry.released.rawValue, packetID)
    }

    mutating func settled(packetID: UInt16) {
        guard let sent = self.sent.removeValue(forKey: packetID) else { return }
        self.settle(sent.number)
    }

    mutating func dropped(_ message: OutgoingMessage) {
        if message.number != 0 { self.settle(message.number) }
    }

    private mutating func settle(_ number: UInt64) {
        self.begin()
        self.batch.writeMultipleIntegers(Entry.settled.rawValue, number)
        self.count(number, -1)
    }

    mutating func remember(_ changes: [FinishedIdentifiers.Change]) {
        for change in changes {
            self.begin()
            switch change {
            case .finished(let packetID):
                self.finished.insert(packetID)
                self.batch.writeMultipleIntegers(Entry.finished.rawValue, packetID)
            case .forgotten(let packetID):
                self.finished.remove(packetID)
                self.batch.writeMultipleIntegers(Entry.forgotten.rawValue, packetID)
            case .allForgotten:
                self.finished = []
                self.batch.writeInteger(Entry.allForgotten.rawValue)
            }
        }
    }

    // MARK: Files

    private mutating func count(_ number: UInt64, _ difference: Int) {
        // There are few files, and most messages are in the first or the last one.
        guard let index = self.files.lastIndex(where: { $0.firstMessage <= number }) else { return }
        self.files[index].count += difference
    }

    /// Before a batch's first entry, reserves its header, and starts a new file if the last one is full.
    private mutating func begin() {
        guard self.batch.writerIndex == 0 else { return }
        self.batch.writeRepeatingByte(0, count: QueueContents.headBytes)
        guard self.fileBytes >= self.fileBytesMax else { return }
        self.fileBytes = 0
        self.files.append(File(number: (self.files.last?.number ?? 0) + 1, firstMessage: self.lastNumber + 1))
        self.batch.writeMultipleIntegers(Entry.header.rawValue, Self.version, UInt16(self.clientID.utf8.count))
        self.batch.writeString(self.clientID)
        for (packetID, sent) in self.sent {
            self.batch.writeMultipleIntegers(Entry.sent.rawValue, sent.number, packetID)
            if sent.isReleased { self.batch.writeMultipleIntegers(Entry.released.rawValue, packetID) }
        }
        self.batch.writeInteger(Entry.allForgotten.rawValue)
        for packetID in self.finished { self.batch.writeMultipleIntegers(Entry.finished.rawValue, packetID) }
    }

    /// The next batch to write; nil if there is none.
    mutating func takeBatch() -> Batch? {
        guard self.batch.writerIndex > 0, let last = self.files.last else { return nil }
        var bytes = self.batch
        self.batch = ByteBuffer()
        QueueContents.finishHead(of: &bytes)
        self.fileBytes += bytes.readableBytes
        // Always keep the last file, because it has the identifiers that are in use.
        let unneeded = self.files.dropLast().prefix { $0.count == 0 }.count
        self.files.removeFirst(unneeded)
        return Batch(file: last.number, bytes: bytes, firstNeeded: self.files[0].number)
    }
}
