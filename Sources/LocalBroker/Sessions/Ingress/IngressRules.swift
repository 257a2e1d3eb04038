import NIOCore
import Protocol

/// Decides the default expiry and the stamp of a message that enters the cluster.
///
/// The rules apply once, on the publisher's node, after authorization and the publish hook. From then on the expiry and
/// the stamp are ordinary parts of the message, except that a stamp is removed wherever it would exceed a packet size
/// limit. Duplicates and loops are recognized by identity or by topic and payload, which the rules never change.
struct IngressRules: Sendable {
    private let lifetimes: [(filter: [UInt8], milliseconds: UInt64)]
    private let stampedTopics: HookTopics
    private let packetSizeMax: Int

    /// Returns nil if the configuration has no rules. It must have passed `validateIngress`.
    init?(_ configuration: BrokerConfiguration) {
        guard !configuration.messageExpiryRules.isEmpty || !configuration.stampFilters.isEmpty else { return nil }
        self.lifetimes = configuration.messageExpiryRules.map {
            (Array($0.filter.utf8), UInt64(($0.interval / .milliseconds(1)).rounded()))
        }
        self.stampedTopics = HookTopics(configuration.stampFilters)
        self.packetSizeMax = configuration.maximumMessageSize
    }

    /// The default lifetime of a message in milliseconds; nil if it gets none.
    func lifetime(of message: MessageView) -> UInt64? {
        // If the deletion of a retained message expired, the old value could survive on a peer or a remote broker.
        guard message.expiry == 0, !(message.retain && message.payload.isEmpty) else { return nil }
        return self.lifetimes.first { message.matches($0.filter) }?.milliseconds
    }

    func hasLifetime(forTopicOf message: MessageView) -> Bool { self.lifetimes.contains { message.matches($0.filter) } }

    func stamps(_ topic: UnsafeRawBufferPointer) -> Bool { self.stampedTopics.contains(topic) }

    /// Writes the message's properties into an empty buffer, with `stamp` in place of any stamp that it has. The new
    /// stamp is left out if it would make the message too large.
    ///
    /// - Returns: whether the message had a stamp.
    func writeProperties(of message: MessageView, with stamp: ArrivalStamp, to buffer: inout ByteBuffer) -> Bool {
        let hadStamp = ArrivalStamp.copyOthers(from: message.properties, to: &buffer)
        let unstampedEnd = buffer.writerIndex
        stamp.write(to: &buffer)
        let header = PublishHeader(version: .v5, qos: message.qos, messageExpiryInterval: message.expiry == 0 ? nil : 1)
        let size = header.encodedLength(
            topicLength: message.topic.count,
            propertiesLength: buffer.readableBytes,
            payloadLength: message.payload.count
        )
        if size > self.packetSizeMax { buffer.moveWriterIndex(to: unstampedEnd) }
        return hadStamp
    }
}
