import NIOCore
import Protocol
import Support

/// The state of the previous process, as read from a queue's files.
struct QueueContents {
    struct InFlight {
        var message: OutgoingMessage
        var packetID: UInt16
        var isReleased: Bool
    }

    struct File {
        var number: UInt64
        var firstMessage: UInt64
    }

    /// The messages that were not sent yet, oldest first.
    var waiting: [OutgoingMessage] = []
    /// The unacknowledged messages, in the order in which they were sent.
    var inFlight: [InFlight] = []
    /// The packet identifiers of the incoming QoS 2 messages that readers have finished.
    var finished: Set<UInt16> = []
    var lastNumber: UInt64 = 0
    var files: [File] = []
    /// The number of bytes outside valid batches, such as a write that was cut short when the process was killed.
    var corruptBytes = 0
    /// See `QueueLog`.
    let clockOffset: Int64

    init(clockOffset: Int64 = 0) {
        self.clockOffset = clockOffset
    }

    // MARK: Batches

    /// The size of a batch's header, which holds the length and checksum of its content.
    static let headBytes = 8

    static func finishHead(of batch: inout ByteBuffer) {
        let content = batch.readableBytesView.dropFirst(Self.headBytes)
        batch.setInteger(UInt32(content.count), at: 0)
        batch.setInteger(CRC32.checksum(content), at: 4)
    }

    private static func nextBatch(_ file: inout ByteBuffer) -> ByteBuffer? {
        var rest = file
        guard let (length, checksum) = rest.readMultipleIntegers(as: (UInt32, UInt32).self),
            let batch = rest.readSlice(length: Int(length)),
            CRC32.checksum(batch.readableBytesView) == checksum
        else { return nil }
        file = rest
        return batch
    }

    // MARK: Reading

    /// - Parameter files: the queue's files, oldest first.
    /// - Throws: an error if the files belong to another client, or were written by a later release.
    init(
        _ files: [(number: UInt64, bytes: ByteBuffer)],
        clientID: String,
        clockOffset: Int64
    ) throws(MQTTError) {
        self.clockOffset = clockOffset
        var reading = Reading(clockOffset: clockOffset)
        for (number, bytes) in files {
            self.files.append(File(number: number, firstMessage: reading.lastNumber + 1))
            var rest = bytes
            while var batch = Self.nextBatch(&rest) { try reading.read(&batch, clientID: clientID) }
            self.corruptBytes += rest.readableBytes
        }
        self.lastNumber = reading.lastNumber
        self.finished = reading.finished
        let packetIDs = Dictionary(reading.sent.map { ($1.number, $0) }) { first, _ in first }
        for number in reading.messages.keys.sorted() {
            guard let message = reading.messages[number] else { continue }
            if let packetID = packetIDs[number] {
                let isReleased = reading.sent[packetID]?.isReleased ?? false
                self.inFlight.append(InFlight(message: message, packetID: packetID, isReleased: isReleased))
            } else {
                self.waiting.append(message)
            }
        }
    }

    /// The state that results from the entries read so far.
    private struct Reading {
        let clockOffset: Int64
        var messages: [UInt64: OutgoingMessage] = [:]
        var sent: [UInt16: (number: UInt64, isReleased: Bool)] = [:]
        var finished: Set<UInt16> = []
        var lastNumber: UInt64 = 0

        mutating func read(_ batch: inout ByteBuffer, clientID: String) throws(MQTTError) {
            while let kind = batch.readInteger(as: UInt8.self) {
                guard let entry = QueueLog.Entry(rawValue: kind), try self.read(entry, &batch, clientID) else {
                    // The checksum was correct, so this is an unknown format and not corruption.
                    throw MQTTError(
                        .invalidConfiguration,
                        "the queue files were written by a newer version; use that version or another directory"
                    )
                }
            }
        }

        /// - Returns: false if the entry is not in this release's format.
        private mutating func read(
            _ entry: QueueLog.Entry,
            _ batch: inout ByteBuffer,
            _ clientID: String
        ) throws(MQTTError) -> Bool {
            switch entry {
            case .header:
                guard batch.readInteger(as: UInt8.self) == QueueLog.version,
                    let length = batch.readInteger(as: UInt16.self),
                    let storedClientID = batch.readString(length: Int(length))
                else { return false }
                guard storedClientID.utf8.elementsEqual(clientID.utf8) else {
                    throw MQTTError(
                        .invalidConfiguration,
                        """
                        the queue directory belongs to client \(storedClientID.debugDescription); use a separate directory \
                        for each client
                        """
                    )
                }
            case .message:
                guard let (number, expiresAt, length) = batch.readMultipleIntegers(as: (UInt64, Int64, UInt32).self),
                    let packet = batch.readSlice(length: Int(length)), let message = Self.message(packet)
                else { return false }
                var outgoing = OutgoingMessage(message)
                outgoing.number = number
                if expiresAt != 0 {
                    let milliseconds = UInt64(max(0, expiresAt.subtractingClamped(self.clockOffset)))
                    let (nanoseconds, isTooMuch) = milliseconds.multipliedReportingOverflow(by: 1_000_000)
                    outgoing.deadline = .uptimeNanoseconds(isTooMuch ? .max : nanoseconds)
                }
                self.messages[number] = outgoing
                self.lastNumber = max(self.lastNumber, number)
            case .sent:
                guard let (number, packetID) = batch.readMultipleIntegers(as: (UInt64, UInt16).self) else {
                    return false
                }
                self.sent[packetID] = (number, false)
            case .released:
                guard let packetID = batch.readInteger(as: UInt16.self) else { return false }
                self.sent[packetID]?.isReleased = true
            case .settled:
                guard let number = batch.readInteger(as: UInt64.self) else { return false }
                self.messages[number] = nil
                // The message may have been in an earlier file that has been deleted.
                self.lastNumber = max(self.lastNumber, number)
            case .finished:
                guard let packetID = batch.readInteger(as: UInt16.self) else { return false }
                self.finished.insert(packetID)
            case .forgotten:
                guard let packetID = batch.readInteger(as: UInt16.self) else { return false }
                self.finished.remove(packetID)
            case .allForgotten: self.finished = []
            }
            return true
        }

        private static func message(_ packet: ByteBuffer) -> Message? {
            let bytes = packet.readableBytesSpan
            guard let frame = try? FrameScanner.next(in: bytes, from: 0, maximumPacketSize: .max),
                case .publish(let publish)? = try? PacketDecoder.decode(frame, in: bytes, version: .v5)
            else { return nil }
            var message = Message(publish.topic, publish.payload, qos: publish.qos, retain: publish.retain)
            message.properties = publish.properties
            return message
        }
    }
}

extension Int64 {
    fileprivate func subtractingClamped(_ other: Int64) -> Int64 {
        let (difference, isTooMuch) = self.subtractingReportingOverflow(other)
        return isTooMuch ? (other < 0 ? .max : .min) : difference
    }
}
