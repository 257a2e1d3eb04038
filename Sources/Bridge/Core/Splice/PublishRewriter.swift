import NIOCore
import Protocol

/// Copies a PUBLISH with a new header, topic and Response Topic, and without its alias and subscription identifiers.
///
/// The rewriter reuses its buffers. Set `topic` and call `setProperties` before writing each message.
struct PublishRewriter {
    /// Property identifiers. (MQTT 5, section 2.2.2.2)
    static let userProperty: UInt8 = 0x26
    private static let payloadFormat: UInt8 = 0x01
    private static let responseTopic: UInt8 = 0x08

    /// The topic at the destination.
    var topic: [UInt8] = []
    private var properties: ByteBuffer = ByteBuffer()
    private let responses: ResponseTopics

    init(responses: ResponseTopics) {
        self.responses = responses
    }

    var hasValidTopic: Bool { !self.topic.isEmpty && self.topic.count <= TopicName.bytesMax }

    /// - Parameter added: an encoded property to append.
    mutating func setProperties(of view: PublishView, in bytes: RawSpan, adding added: [UInt8]?) {
        if self.properties.writerIndex > 0 { self.properties.clear() }
        if !view.properties.isEmpty {
            view.appendForwardedProperties(from: bytes, into: &self.properties)
            if !self.responses.isEmpty { self.renameResponseTopic() }
        }
        if let added { self.properties.writeBytes(added) }
    }

    /// Removes the message's stamp if the packet would exceed `limit`, and returns the packet's size.
    mutating func fit(_ view: PublishView, with header: PublishHeader, within limit: Int) -> Int {
        let size: Int = self.size(of: view, with: header)
        guard size > limit else { return size }
        var others: ByteBuffer = ByteBuffer()
        // The pointer is used only for the copy.
        _ = self.properties.withUnsafeReadableBytes { ArrivalStamp.copyOthers(from: $0, to: &others) }
        self.properties = others
        return self.size(of: view, with: header)
    }

    private func size(of view: PublishView, with header: PublishHeader) -> Int {
        header.encodedLength(
            topicLength: self.topic.count,
            propertiesLength: self.properties.readableBytes,
            payloadLength: view.payload.count
        )
    }

    func write(_ view: PublishView, in bytes: RawSpan, with header: PublishHeader, into buffer: inout ByteBuffer) {
        // The encoder takes pointers, and only copies from them.
        bytes.extracting(view.payload).withUnsafeBytes { payload in
            self.topic.withUnsafeBytes { topic in
                self.properties.withUnsafeReadableBytes { properties in
                    _ = header.encode(topic: topic, properties: properties, payload: payload, into: &buffer)
                }
            }
        }
    }

    /// Renames the Response Topic in `properties`, if there is one. The properties must be valid. Except for the
    /// payload format, each forwarded property consists of one or two length-prefixed strings.
    private mutating func renameResponseTopic() {
        var rest: ByteBuffer = self.properties
        while let identifier: UInt8 = rest.readInteger() {
            let start: Int = rest.readerIndex
            switch identifier {
            case Self.payloadFormat:
                _ = rest.readSlice(length: 1)
            case Self.userProperty:
                for _ in 0..<2 { _ = rest.readLengthPrefixedSlice(as: UInt16.self) }
            case Self.responseTopic:
                guard let topic: ByteBuffer = rest.readLengthPrefixedSlice(as: UInt16.self),
                    let renamed: [UInt8] = self.responses.map(Array(buffer: topic))
                else { return }
                self.properties.moveWriterIndex(to: start)
                self.properties.writeInteger(UInt16(renamed.count))
                self.properties.writeBytes(renamed)
                self.properties.writeImmutableBuffer(rest)
                return
            default:
                _ = rest.readLengthPrefixedSlice(as: UInt16.self)
            }
        }
    }
}
