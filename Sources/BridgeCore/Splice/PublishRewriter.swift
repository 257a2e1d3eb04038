import NIOCore
import Protocol

/// Copies a PUBLISH with a new header and topic, without its alias and subscription identifiers. It reuses its buffers.
struct PublishRewriter {
    /// The topic at the destination.
    var topic: [UInt8] = []
    private var properties: ByteBuffer = ByteBuffer()

    var hasValidTopic: Bool { !self.topic.isEmpty && self.topic.count <= TopicName.bytesMax }
    var topicLevels: Int { 1 + self.topic.count(where: { $0 == UInt8(ascii: "/") }) }

    func size(of view: PublishView, with header: PublishHeader) -> Int {
        header.encodedLength(
            topicLength: self.topic.count,
            propertiesLength: view.forwardedPropertiesLength,
            payloadLength: view.payload.count
        )
    }

    mutating func write(
        _ view: PublishView,
        in bytes: RawSpan,
        with header: PublishHeader,
        into buffer: inout ByteBuffer
    ) {
        self.properties.moveWriterIndex(to: 0)
        if header.version == .v5 && !view.properties.isEmpty {
            view.appendForwardedProperties(from: bytes, into: &self.properties)
        }
        // The encoder takes pointers, and only copies from them.
        bytes.extracting(view.payload).withUnsafeBytes { payload in
            self.topic.withUnsafeBytes { topic in
                self.properties.withUnsafeReadableBytes { properties in
                    _ = header.encode(topic: topic, properties: properties, payload: payload, into: &buffer)
                }
            }
        }
    }
}
