package import NIOCore
import Protocol

/// Filters and marks message records, each preceded by its length. No pointer leaves these functions.
package enum OutboxRecords {
    /// The QoS 1 and 2 records.
    package static func sequenced(_ records: ByteBuffer) -> (records: ByteBuffer, count: Int) {
        Self.select(records) { $0.qos != .atMostOnce }
    }

    /// The records that sessions can recognize if they receive them twice.
    package static func redirectable(_ records: ByteBuffer) -> ByteBuffer {
        Self.select(records) { $0.id.isPresent && $0.groups.isEmpty }.records
    }

    /// Returns `records` without those in `shares`.
    ///
    /// - Parameter shares: records for share groups, in the same order as in `records`. Each one that is found is
    ///   removed from this buffer too.
    package static func removing(_ shares: inout ByteBuffer, from records: ByteBuffer) -> ByteBuffer {
        var encoded = ByteBuffer()
        return Self.select(records) { (message: MessageView) -> Bool in
            guard !message.groups.isEmpty else { return true }
            encoded.clear()
            MessageRecord.appendWithLength(message, qos: message.qos, to: &encoded)
            guard shares.readableBytesView.starts(with: encoded.readableBytesView) else { return true }
            shares.moveReaderIndex(forwardBy: encoded.readableBytes)
            return false
        }.records
    }

    /// Marks the records as being only for persistent sessions. A session drops any message that it already has.
    package static func forPersistentSessions(_ records: ByteBuffer) -> ByteBuffer {
        let mark: ByteBuffer = Redirection(failedPrimary: Redirection.everySession).encoded
        var marked = ByteBuffer()
        var origin = ByteBuffer()
        Self.forEach(in: records) { message in
            guard message.groups.isEmpty, !message.isRetransmitted else {
                return MessageRecord.appendWithLength(message, qos: message.qos, to: &marked)
            }
            origin.clear()
            origin.writeBytes(RetainedPublisher.split(message.origin).publisher)
            origin.writeImmutableBuffer(mark)
            origin.withUnsafeReadableBytes { bytes in
                var copy: MessageView = message
                copy.origin = bytes
                MessageRecord.appendWithLength(copy, qos: copy.qos, to: &marked)
            }
        }
        return marked
    }

    static func select(
        _ records: ByteBuffer,
        where isWanted: (MessageView) -> Bool
    ) -> (records: ByteBuffer, count: Int) {
        var selected = ByteBuffer()
        var count: Int = 0
        Self.forEach(in: records) { message in
            guard isWanted(message) else { return }
            MessageRecord.appendWithLength(message, qos: message.qos, to: &selected)
            count += 1
        }
        return (selected, count)
    }

    static func forEach(in records: ByteBuffer, _ body: (MessageView) -> Void) {
        _ = records.withUnsafeReadableBytes { MessageRecord.forEach(in: $0, body) }
    }
}
