import NIOCore
import Protocol
import Testing

@testable import LocalBroker

@Suite("The publisher of a retained message")
struct RetainedPublisherTests {
    private static func bytes(_ origin: MessageOrigin? = nil) -> [UInt8] {
        var buffer = ByteBuffer()
        RetainedPublisher.write(clientID: String(repeating: "c", count: 300), userName: "anna", to: &buffer)
        origin?.write(to: &buffer)
        return Array(buffer.readableBytesView)
    }

    @Test(
        "a retained message's publisher and QoS 2 origin are encoded in one field, and both can be read back",
        arguments: [nil, MessageOrigin(node: 1, publisher: 2, packetID: 3, batch: 4)]
    )
    func both(origin: MessageOrigin?) {
        Self.bytes(origin).withUnsafeBytes { bytes in
            let names = RetainedPublisher.names(RetainedPublisher.split(bytes).publisher)
            #expect(names.clientID.count == 255 && names.userName == "anna")
            #expect(MessageOrigin(bytes) == origin)
            #expect(!MessageOrigin.hasEarlier(bytes))
        }
    }

    @Test("if a retained message's publisher field is truncated, the message is read as having no publisher")
    func cut() {
        let bytes = Self.bytes()
        for count in bytes.indices {
            #expect(bytes[..<count].withUnsafeBytes { RetainedPublisher.split($0).publisher.isEmpty })
        }
    }

    @Test("a retained message's digest does not depend on whether its publisher is recorded")
    func digests() {
        let entries = [Self.bytes(), []].map { origin in
            Array("a".utf8).withUnsafeBytes { text in
                var record = ByteBuffer()
                origin.withUnsafeBytes { origin in
                    let none = UnsafeRawBufferPointer(start: nil, count: 0)
                    var message = MessageView(
                        topic: text,
                        properties: none,
                        payload: text,
                        qos: .atMostOnce,
                        retain: true
                    )
                    message.origin = origin
                    MessageRecord.append(message, qos: .atMostOnce, to: &record, keepsOrigin: true)
                }
                return record.withUnsafeReadableBytes {
                    RetainedEntry(
                        topic: text,
                        topicHash: 1,
                        record: $0,
                        stamp: HybridTimestamp(rawValue: 2),
                        expiryMilliseconds: 3,
                        isTombstone: false
                    )
                }
            }
        }
        #expect(entries[0].recordCount > entries[1].recordCount)
        #expect(entries[0].digest == entries[1].digest)
    }
}
