import NIOCore
import Protocol

extension Message {
    /// Reads a record that came from a shard; nil if the message has expired meanwhile.
    init?(record: ByteBuffer, nowMilliseconds: UInt64) {
        let message = record.withUnsafeReadableBytes { bytes in
            MessageRecord.read(bytes).flatMap { view in
                // The records of a tick share one buffer. A small payload is copied, so that the message does not
                // retain the whole buffer.
                let isShared = view.payload.count < record.storageCapacity / 2
                let payload =
                    isShared
                    ? nil : record.getSlice(at: record.writerIndex - view.payload.count, length: view.payload.count)
                return Message(view, payload: payload, nowMilliseconds: nowMilliseconds)
            }
        }
        guard let message else { return nil }
        self = message
    }

    /// Reads a retained message; nil if it has expired meanwhile.
    init?(_ entry: RetainedEntry, nowMilliseconds: UInt64) {
        let message = entry.withRecord { record in
            MessageRecord.read(record).flatMap { view in
                var view = view
                view.expiry = entry.expiryMilliseconds ?? 0
                return Message(view, payload: nil, nowMilliseconds: nowMilliseconds)
            }
        }
        guard let message else { return nil }
        self = message
        self.retain = true
    }

    /// - Parameter payload: a slice that shares the payload's memory; nil to copy the payload.
    private init?(_ view: MessageView, payload: ByteBuffer?, nowMilliseconds: UInt64) {
        let expiry = view.remainingExpiry(nowMilliseconds: nowMilliseconds)
        guard expiry != 0 else { return nil }
        self.init(
            String(decoding: view.topic, as: UTF8.self),
            payload ?? ByteBuffer(bytes: view.payload),
            qos: view.qos,
            retain: view.retain
        )
        guard expiry != nil || view.properties.count > 0 else { return }
        // The publisher's node has validated the properties. If they are invalid nevertheless, they are omitted.
        var properties =
            (try? Properties(validated: 0..<view.properties.count, in: view.properties.bytes)) ?? Properties()
        properties.messageExpiryInterval = expiry
        self.properties = properties
    }
}
