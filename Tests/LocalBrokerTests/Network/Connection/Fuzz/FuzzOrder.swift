import NIOCore
import Protocol

/// A message's publisher and sequence number, written into the payload so that receivers can check the order.
struct FuzzMark: Equatable {
    static let size = 14

    var publisher: UInt32
    var sequence: UInt32
    var qos: QoS

    init(publisher: UInt32, sequence: UInt32, qos: QoS) {
        self.publisher = publisher
        self.sequence = sequence
        self.qos = qos
    }

    /// Reads the mark from a payload. Fails if there is none, or if the fuzzer corrupted it.
    init?(_ payload: ByteBuffer) {
        var payload = payload
        guard payload.readInteger(as: UInt8.self) == 0x70,
            let (publisher, sequence, level, sum) = payload.readMultipleIntegers(
                as: (UInt32, UInt32, UInt8, UInt32).self
            ),
            let qos = QoS(rawValue: level)
        else { return nil }
        self.init(publisher: publisher, sequence: sequence, qos: qos)
        guard sum == self.sum else { return nil }
    }

    private var sum: UInt32 {
        (self.publisher &* 0x9E37_79B1 ^ self.sequence) &* 0x85EB_CA77 ^ UInt32(self.qos.rawValue)
    }

    /// A payload of this size, with the mark where there is room for it.
    func payload(size: Int) -> ByteBuffer {
        guard size >= Self.size else { return ByteBuffer(repeating: 0x70, count: size) }
        var buffer = ByteBuffer()
        buffer.writeMultipleIntegers(0x70 as UInt8, self.publisher, self.sequence, self.qos.rawValue, self.sum)
        buffer.writeRepeatingByte(0x70, count: size - Self.size)
        return buffer
    }
}

/// Checks that one connection receives messages in order, per publisher, topic and QoS.
///
/// It checks only topics that no share group can match, because messages that a member leaves behind may reach the
/// other members late. Retained messages and retransmissions may also be older than earlier deliveries, and are
/// skipped.
struct FuzzOrder {
    private struct Stream: Hashable {
        var publisher: UInt32
        var topic: String
        var published: QoS
        var delivered: QoS
    }

    private var last: [Stream: UInt32] = [:]
    /// The number of messages that were compared with an earlier message of their stream.
    private(set) var compared = 0

    mutating func isValid(_ publish: Publish, _ topic: String) -> Bool {
        guard topic.hasPrefix("$x"), !publish.retain, !publish.dup, let mark = FuzzMark(publish.payload) else {
            return true
        }
        let stream = Stream(publisher: mark.publisher, topic: topic, published: mark.qos, delivered: publish.qos)
        guard let previous = self.last.updateValue(mark.sequence, forKey: stream) else { return true }
        self.compared += 1
        return previous < mark.sequence
    }
}
