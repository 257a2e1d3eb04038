import NIOCore
import Protocol
import Testing

@testable import LocalBroker

@Suite("Message identities in records")
struct MessageIDTests {
    private func record(_ id: MessageID, origin: ByteBuffer, keepsOrigin: Bool = true) -> ByteBuffer {
        var bytes = ByteBuffer()
        origin.withUnsafeReadableBytes { (origin: UnsafeRawBufferPointer) -> Void in
            withMessage { (message: MessageView) -> Void in
                var message: MessageView = message
                message.id = id
                message.origin = origin
                MessageRecord.appendWithLength(message, qos: .exactlyOnce, to: &bytes, keepsOrigin: keepsOrigin)
            }
        }
        return bytes
    }

    @Test(
        "a message's ID and origin are both read back unchanged from its stored record, for every form of origin",
        arguments: 0..<3,
        [false, true]
    )
    func origins(shape: Int, hasPublisher: Bool) {
        var origin = ByteBuffer()
        // The publisher prefix written here has the same length as a message identity.
        if hasPublisher { RetainedPublisher.write(clientID: "thermostat", userName: "ann", to: &origin) }
        let earlier: MessageOrigin.Earlier? =
            shape == 2 ? MessageOrigin.Earlier(node: 9, batch: 0, isReplicated: false) : nil
        if shape > 0 {
            MessageOrigin(node: 1, publisher: 2, packetID: 3, batch: 4, earlier: earlier).write(to: &origin)
        }
        let ids: [MessageID] = [
            .absent, MessageID(stream: 1, sequence: 0), MessageID(stream: UInt64.max >> 1, sequence: .max),
        ]
        for id in ids {
            let bytes: ByteBuffer = self.record(id, origin: origin)
            bytes.withUnsafeReadableBytes { (raw: UnsafeRawBufferPointer) -> Void in
                var offset: Int = 0
                let message: MessageView? = MessageRecord.next(in: raw, at: &offset)
                let readOrigin: ByteBuffer? = message.map { ByteBuffer(bytes: $0.origin) }
                #expect(message?.id == id)
                #expect(message?.payloadText == "hello")
                #expect(readOrigin == origin)
            }
            let queued: ByteBuffer = self.record(id, origin: origin, keepsOrigin: false)
            #expect(queued == self.record(id, origin: ByteBuffer()))
        }
    }
}
