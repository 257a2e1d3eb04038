import NIOCore
import Protocol

/// Collects the short payloads of one read in a single buffer, because an allocation for each would cost more than all
/// other processing of a message.
///
/// Keeping a message retains its whole page, so pages are small.
struct PayloadPage {
    private static let bytesMax = 4096
    /// Longer payloads get their own buffer.
    private static let payloadBytesMax = 512

    private var bytes: [UInt8] = []
    /// The payloads in the page, with the indices of their messages.
    private var payloads: [(message: Int, start: Int, count: Int)] = []

    static func takes(_ count: Int) -> Bool { count <= Self.payloadBytesMax }

    /// - Parameter message: where the message will be in `received`.
    /// - Returns: false if the page is full. The caller must then call `distribute` and try again.
    mutating func add(_ payload: UnsafeRawBufferPointer, of message: Int) -> Bool {
        guard self.bytes.count + payload.count <= Self.bytesMax else { return false }
        self.payloads.append((message, self.bytes.count, payload.count))
        self.bytes.append(contentsOf: payload)
        return true
    }

    /// Copies the page into a buffer that just fits it, gives each message a slice of that buffer as its payload, and
    /// begins a new page.
    mutating func distribute(to received: inout MessageBatches) {
        guard !self.payloads.isEmpty else { return }
        let page = ByteBuffer(bytes: self.bytes)
        for (message, start, count) in self.payloads {
            guard let payload = page.getSlice(at: start, length: count) else { continue }
            received[message].message.payload = payload
        }
        self.payloads.removeAll(keepingCapacity: true)
        self.bytes.removeAll(keepingCapacity: true)
    }
}
