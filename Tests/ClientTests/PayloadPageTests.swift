import NIOCore
import Protocol
import Testing

@testable import DunlinClient

@Suite("Payloads that share a buffer")
struct PayloadPageTests {
    @Test("payloads that the client receives into a shared buffer stay intact, and the buffer is at most 8 KiB")
    func pages() {
        var page = PayloadPage()
        var received = MessageBatches()
        var count = 0
        for number in 0..<200 {
            let payload = [UInt8](repeating: UInt8(number), count: number % 100)
            payload.withUnsafeBytes { bytes in
                if page.add(bytes, of: received.count) { return }
                count += 1
                page.distribute(to: &received)
                let isAdded = page.add(bytes, of: received.count)
                #expect(isAdded)
            }
            received.append(MessageFeed.Item(message: Message("t", ByteBuffer()), incoming: nil))
        }
        page.distribute(to: &received)
        for (number, item) in received.all.enumerated() {
            #expect(Array(buffer: item.message.payload) == [UInt8](repeating: UInt8(number), count: number % 100))
            #expect(item.message.payload.storageCapacity <= 8192)
        }
        #expect(count == 2)
    }

    @Test("a single small payload that the client receives does not keep a whole shared buffer allocated")
    func single() {
        var page = PayloadPage()
        _ = [1, 2, 3 as UInt8].withUnsafeBufferPointer { page.add(UnsafeRawBufferPointer($0), of: 0) }
        var received = MessageBatches()
        received.append(MessageFeed.Item(message: Message("t", ByteBuffer()), incoming: nil))
        page.distribute(to: &received)
        #expect(received[0].message.payload.storageCapacity <= 64)
    }
}
